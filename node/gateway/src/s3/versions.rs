//! Finds the version of an object that a request names, and tells the ids of versions.

use axum::response::Response;
use bytes::Bytes;
use kv_api::versions::{NULL_ID, VersionChoice, VersionFacts, format_id};
use kv_client::{Download, Revision};

use super::buckets::{missing_object, require_bucket};
use super::call::S3Call;
use super::error::{S3Code, S3Error, VERSION_ID};
use super::request::BucketView;
use super::versioning;
use crate::get::FirstRead;
use crate::reply::set;

/// An object to read.
pub(super) struct NamedObject<'a> {
    pub bucket: &'a str,
    pub key: Bytes,
    pub view: &'a BucketView,
    pub version: Option<u64>,
}

/// A version that is no delete marker.
pub(super) struct FoundObject {
    pub download: Download,
    /// `None` if the answer shows no id and no lock.
    pub facts: Option<VersionFacts>,
}

impl FoundObject {
    pub(super) fn shown_id(&self) -> Option<String> {
        self.facts.as_ref().map(VersionFacts::shown_id)
    }
}

impl<'a> NamedObject<'a> {
    pub(super) fn of(call: &'a S3Call) -> Self {
        let request = &call.request;
        Self { bucket: &request.bucket, key: request.key(), view: &request.view, version: request.version }
    }

    /// Finds the version with one read.
    pub(super) async fn open(&self, call: &S3Call, first_read: FirstRead) -> Result<FoundObject, S3Error> {
        let choice = match (self.view, self.version) {
            (BucketView::Whole, None) => {
                versioning::applied(call, self.bucket).await.map(|_| VersionChoice::Latest)
            }
            (BucketView::Whole, Some(id)) if versioning::is_set(call, &self.key).await? => {
                Some(VersionChoice::Id(id))
            }
            (view, version) => check_is_null(version).map(|()| view.time().map(VersionChoice::At))?,
        };
        if let Some(choice) = choice {
            return Box::pin(self.open_version(call, first_read, choice)).await;
        }
        // Nodes of all versions know this call.
        let found = first_read.open(&call.client, self.key.clone()).await?;
        // A node that lags learns of versioning only at the barrier of this read.
        if *self.view == BucketView::Whole && versioning::recent(call, &self.key).await?.is_some() {
            let choice = self.version.map_or(VersionChoice::Latest, VersionChoice::Id);
            return Box::pin(self.open_version(call, first_read, choice)).await;
        }
        match found {
            Some(download) => Ok(FoundObject { download, facts: None }),
            None => Err(missing_object(call, &self.key).await),
        }
    }

    async fn open_version(
        &self,
        call: &S3Call,
        first_read: FirstRead,
        choice: VersionChoice,
    ) -> Result<FoundObject, S3Error> {
        let is_whole = *self.view == BucketView::Whole;
        let marker = match first_read.open_version(&call.client, self.key.clone(), choice).await? {
            Some((facts, download)) if !facts.is_marker => {
                return Ok(FoundObject { download, facts: is_whole.then_some(facts) });
            }
            marker => marker
                .filter(|_| is_whole)
                .map(|(facts, it)| (facts, it.stored_info().written_at.unwrap_or(0))),
        };
        let error = match (choice, &marker) {
            (VersionChoice::Id(_), Some(_)) => {
                S3Code::MethodNotAllowed.because("this version is a delete marker, which can only be deleted")
            }
            (VersionChoice::Id(id), None) => {
                require_bucket(call, self.bucket).await?;
                S3Code::NoSuchVersion
                    .because("the object has no such version")
                    .with_field("VersionId", format_id(id))
            }
            _ => missing_object(call, &self.key).await,
        };
        Err(match marker {
            Some((facts, written_at)) => error.of_marker(&facts, written_at),
            None => error,
        })
    }
}

/// Returns the request's object without its bytes.
pub(super) async fn describe_object(call: &S3Call) -> Result<FoundObject, S3Error> {
    NamedObject::of(call).open(call, FirstRead::Nothing).await
}

/// [`describe_object`] in a bucket that has versioning, which this node may not know yet.
pub(super) async fn describe_version(call: &S3Call) -> Result<FoundObject, S3Error> {
    let choice = call.request.version.map_or(VersionChoice::Latest, VersionChoice::Id);
    Box::pin(NamedObject::of(call).open_version(call, FirstRead::Nothing, choice)).await
}

/// Checks the id of a version in a bucket without versioning.
pub(super) fn check_is_null(version: Option<u64>) -> Result<(), S3Error> {
    if version.is_some_and(|id| id != NULL_ID) {
        return Err(
            S3Code::InvalidArgument.because("versioning is off, so the only version of an object is null")
        );
    }
    Ok(())
}

/// Returns the id of the version that a write of the request has made; `None` for a null version.
pub(super) async fn new_id(call: &S3Call, revision: Revision) -> Result<Option<String>, S3Error> {
    let versioning = versioning::after_write(call, &call.request.key()).await?;
    Ok(versioning.filter(|it| !it.is_suspended).map(|_| format_id(revision)))
}

/// Adds the header with the id of a version, if there is one.
pub(super) fn with_id(mut response: Response, id: Option<String>) -> Response {
    if let Some(id) = id {
        set(&mut response, VERSION_ID, id);
    }
    response
}
