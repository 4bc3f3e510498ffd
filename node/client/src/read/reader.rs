//! Reads values that fit into memory: chooses request and connection by their lengths.

use crate::{
    Cause, Client, Error, Value,
    client::{NEWEST, NO_BYTES, WHOLE},
    download::open_version::OpenVersion,
    error::mismatch,
    group::endpoints::{Endpoint, Size},
    group::retry::Repeat,
    group::short_calls::SMALL_BYTES,
    object::Header,
    routing::{PlacedRange, Sought},
};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use kv_api::{
    kv::{ByteRange, GetReply, GetRequest, KvRequest, KvResponse, MultiGetRequest, Revision, ShortRead},
    limits::MULTI_GET_MAX,
};
use std::sync::Arc;
use tokio::time::Instant;

/// Maximum number of concurrent requests of one [`Client::multi_get`].
const REQUESTS_MAX: usize = 32;

/// Reads of one client.
#[derive(Clone, Copy)]
pub(crate) struct KeyReader<'a> {
    client: &'a Client,
}

impl<'a> KeyReader<'a> {
    pub(crate) fn new(client: &'a Client) -> Self {
        Self { client }
    }

    /// Reads a value, or a part of it. Joins an object, unless the client is raw.
    pub(crate) async fn read(
        self,
        key: Bytes,
        part: Option<ByteRange>,
        at_revision: Option<Revision>,
    ) -> Result<Option<Value>, Error> {
        if self.client.is_raw {
            return self.get_stored(key, part, at_revision).await;
        }
        self.client.object_reader().get_joined(key, part, at_revision).await
    }

    /// Reads several values, with few requests for the short ones.
    #[inline(never)]
    pub(crate) fn read_many(self, keys: Vec<Bytes>) -> BoxFuture<'a, Result<Vec<Option<Value>>, Error>> {
        Box::pin(async move {
            let answers = self.read_all_short(&keys).await?;
            let values = keys.into_iter().zip(answers).map(|(key, answer)| self.complete(key, answer));
            stream::iter(values).buffered(REQUESTS_MAX).try_collect().await
        })
    }

    /// Returns an answer for each of any number of keys.
    #[inline(never)]
    pub(crate) fn read_all_short(self, keys: &[Bytes]) -> BoxFuture<'a, Result<Vec<ShortRead>, Error>> {
        let groups: Vec<_> = keys.chunks(MULTI_GET_MAX).map(<[_]>::to_vec).collect();
        Box::pin(
            stream::iter(groups).map(move |keys| self.read_short(keys)).buffered(REQUESTS_MAX).try_concat(),
        )
    }

    /// Returns the revision of a key; `None` if it does not exist.
    pub(crate) async fn revision_of(self, key: &Bytes) -> Result<Option<Revision>, Error> {
        Ok(self.get_stored(key.clone(), NO_BYTES, NEWEST).await?.map(|found| found.revision))
    }

    /// Returns an answer for each key, with few requests.
    #[inline(never)]
    fn read_short(self, keys: Vec<Bytes>) -> BoxFuture<'a, Result<Vec<ShortRead>, Error>> {
        Box::pin(async move {
            let mut answers = vec![None; keys.len()];
            while let Some((first, _)) = keys.iter().zip(&answers).find(|(_, answer)| answer.is_none()) {
                let until = self.client.until();
                let call = |owner: Arc<PlacedRange>| {
                    let (numbers, request) = self.next_gets(&owner, &keys, &answers);
                    async move { Ok((numbers, self.fetch_many(&owner, &request, until).await?)) }
                };
                let (numbers, read) = self.client.router.follow(Sought::Key(first), until, call).await?;
                for (number, answer) in numbers.into_iter().zip(read) {
                    if let Some(place) = answers.get_mut(number) {
                        *place = Some(answer);
                    }
                }
            }
            Ok(answers.into_iter().flatten().collect())
        })
    }

    /// Returns a request for the first key without an answer, and for further ones of its group, with their numbers.
    fn next_gets(
        self,
        owner: &PlacedRange,
        keys: &[Bytes],
        answers: &[Option<ShortRead>],
    ) -> (Vec<usize>, MultiGetRequest) {
        let (mut numbers, mut request, mut bytes) = (Vec::new(), MultiGetRequest::default(), 0);
        for (number, (key, answer)) in keys.iter().zip(answers).enumerate() {
            if answer.is_some() || !numbers.is_empty() && !self.client.router.is_at(Sought::Key(key), owner) {
                continue;
            }
            bytes += key.len() as u64;
            if bytes > SMALL_BYTES && !numbers.is_empty() {
                break;
            }
            let consistency = self.client.consistency;
            request.gets.push(GetRequest {
                key: key.clone(),
                consistency,
                range: WHOLE,
                at_revision: NEWEST,
            });
            numbers.push(number);
        }
        (numbers, request)
    }

    /// Returns the answers to the first gets, at least one.
    async fn fetch_many(
        self,
        owner: &PlacedRange,
        request: &MultiGetRequest,
        until: Instant,
    ) -> Result<Vec<ShortRead>, Error> {
        let attempt = async |endpoint: Arc<Endpoint>| {
            let connection = owner.connect(&endpoint, Size::Bulk, until).await?;
            request.gets.iter().try_for_each(|get| connection.limits.check_stored_key(&get.key))?;
            match connection.call(KvRequest::GetMany { request: request.clone() }, until).await? {
                KvResponse::GetMany(Err(error)) => Err(error.into()),
                KvResponse::GetMany(Ok(answers)) if (1..=request.gets.len()).contains(&answers.len()) => {
                    Ok(answers)
                }
                _ => Err(mismatch(&connection.endpoint)),
            }
        };
        owner.run(&self.client.read_route(owner), Repeat::Read, until, attempt).await
    }

    /// Reads a value that was not read with others, or that may be the header of a value in parts.
    async fn complete(self, key: Bytes, answer: ShortRead) -> Result<Option<Value>, Error> {
        match answer {
            ShortRead::Missing => Ok(None),
            ShortRead::Found(reply) if self.client.is_raw || Header::of(&reply.value).is_none() => {
                // A copy, because a slice would keep all values of the reply in memory.
                Ok(Some(self.value_of(GetReply { value: Bytes::copy_from_slice(&reply.value), ..reply })))
            }
            ShortRead::Found(_) | ShortRead::NotRead => self.client.get(key).await,
        }
    }

    /// Reads what is stored at a key: for an object in parts, its header.
    #[inline(never)]
    pub(crate) fn get_stored(
        self,
        key: Bytes,
        part: Option<ByteRange>,
        at_revision: Option<Revision>,
    ) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        Box::pin(async move {
            match part {
                None => self.get_whole(key, at_revision).await,
                Some(part) => self.get_part(key, part, at_revision).await,
            }
        })
    }

    async fn get_whole(self, key: Bytes, at_revision: Option<Revision>) -> Result<Option<Value>, Error> {
        // The length of this value is not known yet, so the deadline allows for the longest value
        // that was read so far.
        let mut until = self.client.until_for(self.client.inner.value_sizes.longest());
        let mut request = GetRequest { key, consistency: self.client.consistency, range: None, at_revision };
        if self.client.inner.value_sizes.is_next_small() {
            // Requests only the first 64 KiB. The answer also has the length of the whole value. A longer
            // value is requested again, on a bulk connection.
            request.range = Some(ByteRange { offset: 0, length: SMALL_BYTES });
            until = self.client.until();
            let value = self.fetch(&request, Size::Small, until).await?;
            let value_bytes = value.as_ref().map_or(0, |value| value.value_bytes);
            let is_whole = value.as_ref().is_none_or(|value| value.bytes.len() as u64 == value_bytes);
            if is_whole {
                return Ok(value);
            }
            until += self.client.extra_time_for(value_bytes);
            request.range = None;
        }
        self.fetch(&request, Size::Bulk, until).await
    }

    async fn get_part(
        self,
        key: Bytes,
        part: ByteRange,
        at_revision: Option<Revision>,
    ) -> Result<Option<Value>, Error> {
        let size = Size::of(part.length);
        let request =
            GetRequest { key, consistency: self.client.consistency, range: Some(part), at_revision };
        self.fetch(&request, size, self.client.until_for(part.length)).await
    }

    async fn fetch(self, request: &GetRequest, size: Size, until: Instant) -> Result<Option<Value>, Error> {
        if size == Size::Bulk {
            match OpenVersion::read_all(self.client, request, until).await {
                // The node has lost the version. One request gets the present one.
                Err(error) if error.cause() == Some(Cause::Replaced) => {}
                read => {
                    read.iter()
                        .flatten()
                        .for_each(|found| self.client.inner.value_sizes.learn(found.value_bytes));
                    return read;
                }
            }
        }
        let call = |owner| self.fetch_from(owner, request, size, until);
        let found = self.client.router.follow(Sought::Key(&request.key), until, call).await?;
        Ok(found.map(|reply| self.value_of(reply)))
    }

    async fn fetch_from(
        self,
        owner: Arc<PlacedRange>,
        request: &GetRequest,
        size: Size,
        until: Instant,
    ) -> Result<Option<GetReply>, Error> {
        let attempt = async |endpoint: Arc<Endpoint>| {
            let connection = owner.connect(&endpoint, size, until).await?;
            connection.limits.check_stored_key(&request.key)?;
            if size == Size::Small
                && connection.is_shared()
                && let Some(found) = endpoint.short_reads.read(&connection.inner, request, until).await?
            {
                return Ok(found);
            }
            match connection.call(KvRequest::Get { request: request.clone() }, until).await? {
                KvResponse::Get(reply) => Ok(reply?),
                _ => Err(mismatch(&connection.endpoint)),
            }
        };
        owner.run(&self.client.read_route(&owner), Repeat::Read, until, attempt).await
    }

    fn value_of(self, reply: GetReply) -> Value {
        let GetReply { value: bytes, revision, value_bytes, expires_at } = reply;
        self.client.inner.value_sizes.learn(value_bytes);
        Value { bytes, revision, value_bytes, expires_at }
    }
}
