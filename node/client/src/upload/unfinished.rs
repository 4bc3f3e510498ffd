//! Lists and ends unfinished uploads.

use crate::{
    Client, Error, Multipart, Scan,
    group::call::{GroupCall, reply_of},
    group::endpoints::{Route, Size},
    group::retry::Repeat,
    routing::{PlacedRange, Sought},
};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use kv_api::{
    KvError,
    kv::{KvRequest, KvResponse},
    ranges::KeySpan,
    uploads::{PARTS_MAX, PartSummary, UnfinishedUpload, UploadName, UploadsRequest},
};
use std::sync::Arc;
use tokio::time::Instant;

/// Calls of one client on the uploads that nodes keep.
#[derive(Clone, Copy)]
pub(crate) struct UnfinishedUploads<'a> {
    client: &'a Client,
}

impl<'a> UnfinishedUploads<'a> {
    pub(crate) fn new(client: &'a Client) -> Self {
        Self { client }
    }

    /// See [`Client::uploads`].
    #[inline(never)]
    pub(super) fn list(self, range: Scan) -> BoxFuture<'a, Result<Vec<UnfinishedUpload>, Error>> {
        Box::pin(async move {
            let call = |request| KvRequest::Uploads { request };
            let listed = self.uploads_in(range.span(), call, *reply_of!(Uploads), |upload| &upload.name);
            let multiparts = Multipart::list(self.client, range).map_ok(|found| found.upload);
            let mut all: Vec<UnfinishedUpload> = listed.chain(multiparts).try_collect().await?;
            all.sort_by(|a, b| (&a.name.key, a.revision).cmp(&(&b.name.key, b.revision)));
            Ok(all)
        })
    }

    #[inline(never)]
    pub(super) fn end(self, name: UploadName) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let take = reply_of!(EndUpload);
            self.call_leader(
                &name.key,
                Repeat::WriteAgain,
                || KvRequest::EndUpload { name: name.clone() },
                take,
            )
            .await
        })
    }

    /// See [`Client::end_upload_with`].
    #[inline(never)]
    pub(super) fn end_with(self, key: Bytes) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let name = UploadName { key, number: 0 };
            let until = self.client.until();
            let call =
                GroupCall { route: Route::Leader, size: Size::Bulk, repeat: Repeat::WriteAgain, until };
            call.send(
                &self.client.inner,
                &|_| Ok(KvRequest::EndUpload { name: name.clone() }),
                reply_of!(EndUpload),
            )
            .await
        })
    }

    #[inline(never)]
    pub(super) fn end_if_possible(self, name: UploadName) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Err(error) = self.end(name).await {
                tracing::warn!(%error, "unused parts remain until they expire");
            }
        })
    }

    pub(super) async fn stored_parts(self, name: &UploadName) -> Result<Vec<PartSummary>, Error> {
        let mut parts: Vec<PartSummary> = Vec::new();
        loop {
            let first = parts.last().map_or(0, |last| last.number.saturating_add(1));
            let request = || KvRequest::Parts { name: name.clone(), first };
            let take = reply_of!(Parts);
            let more = self.call_leader(&name.key, Repeat::Read, request, take).await?;
            if more.last().is_none_or(|last| !(first..PARTS_MAX).contains(&last.number)) {
                return Ok(parts);
            }
            parts.extend(more);
        }
    }

    /// Checks the right to write a key, which a list of its uploads needs.
    pub(super) async fn check_right(self, key: &Bytes) -> Result<(), Error> {
        // The list is empty after the last possible upload, so the node reads no record, which may be in object storage.
        let after = Some(UploadName { key: key.clone(), number: u64::MAX });
        let request = UploadsRequest { after, ..uploads_of(key) };
        self.list_of_key(&request).await.map(drop)
    }

    /// Lists the uploads of one key.
    #[inline(never)]
    pub(super) fn list_of_key(
        self,
        request: &'a UploadsRequest,
    ) -> BoxFuture<'a, Result<Vec<UnfinishedUpload>, Error>> {
        Box::pin(async move {
            let call = || KvRequest::Uploads { request: request.clone() };
            self.call_leader(&request.from, Repeat::Read, call, reply_of!(Uploads)).await
        })
    }

    /// Lists uploads of one kind, range after range. `take` returns the page in the response to `call`.
    pub(crate) fn uploads_in<T: Send + 'static>(
        self,
        span: KeySpan,
        call: fn(UploadsRequest) -> KvRequest,
        take: fn(KvResponse) -> Option<Result<Vec<T>, KvError>>,
        name_of: fn(&T) -> &UploadName,
    ) -> stream::BoxStream<'static, Result<T, Error>> {
        // Intervals that are left, the next one last, each with its last listed upload. All groups list in the same order.
        let first: Vec<(KeySpan, Option<UploadName>)> = vec![(span, None)];
        let pages = stream::try_unfold((self.client.clone(), first), move |(client, mut left)| async move {
            let Some((span, after)) = left.pop() else { return Ok::<_, Error>(None) };
            let until = client.until();
            let list = |owner: Arc<PlacedRange>| {
                let part = owner.clip(&span);
                let request =
                    UploadsRequest { from: part.from.clone(), to: part.to.clone(), after: after.clone() };
                async move {
                    Ok((ask_leader(owner, Repeat::Read, until, || call(request.clone()), take).await?, part))
                }
            };
            let (page, part) = client.router.follow(Sought::Key(&span.from), until, list).await?;
            if let Some(from) = part.to.clone().filter(|_| part.to != span.to) {
                left.push((KeySpan { from, to: span.to }, after));
            }
            left.extend(page.last().map(|last| (part, Some(name_of(last).clone()))));
            Ok(Some((stream::iter(page).map(Ok), (client, left))))
        });
        pages.try_flatten().boxed()
    }

    /// Makes a call that may be repeated, in the group of a key. `take` returns the reply in the response to this call.
    async fn call_leader<T: Send>(
        self,
        key: &[u8],
        repeat: Repeat,
        request: impl Fn() -> KvRequest + Sync,
        take: impl Fn(KvResponse) -> Option<Result<T, KvError>> + Sync,
    ) -> Result<T, Error> {
        let until = self.client.until();
        self.client
            .router
            .follow(Sought::Key(key), until, |owner| ask_leader(owner, repeat, until, &request, &take))
            .await
    }
}

async fn ask_leader<T: Send>(
    owner: Arc<PlacedRange>,
    repeat: Repeat,
    until: Instant,
    request: impl Fn() -> KvRequest + Sync,
    take: impl Fn(KvResponse) -> Option<Result<T, KvError>> + Sync,
) -> Result<T, Error> {
    let take = |response| match take(response)? {
        // The call may run twice, so it follows its key even after an attempt without an answer.
        Err(error) if error.cause() == Some(crate::Cause::Moved) => Some(Ok(None)),
        reply => Some(reply.map(Some)),
    };
    let call = GroupCall { route: Route::Leader, size: Size::Bulk, repeat, until };
    call.send(&owner, &|_| Ok(request()), &take).await?.ok_or_else(Error::moved)
}

pub(super) fn uploads_of(key: &Bytes) -> UploadsRequest {
    UploadsRequest { from: key.clone(), to: Some([key, &b"\0"[..]].concat().into()), after: None }
}
