//! S3 documents with settings of the bucket `shop`, for the recorded answers and directories.
//!
//! No rule becomes due, and no retention ends, within 70 years. So the tests give the same results on any date.

/// Lets everyone read and list `img/`.
pub const POLICY: &str = r#"{"Version": "2012-10-17", "Statement": [
    {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::shop/img/*"},
    {"Effect": "Allow", "Principal": "*", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::shop",
     "Condition": {"StringLike": {"s3:prefix": "img/*"}}}]}"#;

pub const CORS: &str = "<CORSConfiguration><CORSRule><ID>app</ID><AllowedOrigin>https://app.example</AllowedOrigin>\
    <AllowedMethod>GET</AllowedMethod><AllowedMethod>PUT</AllowedMethod><AllowedHeader>*</AllowedHeader>\
    <ExposeHeader>etag</ExposeHeader><MaxAgeSeconds>600</MaxAgeSeconds></CORSRule></CORSConfiguration>";

/// Rules with each kind of filter and action. Only the first one selects an object of the tests.
pub const LIFECYCLE: &str = "<LifecycleConfiguration>\
    <Rule><ID>date</ID><Status>Enabled</Status><Filter><Prefix>img/</Prefix></Filter>\
    <Expiration><Date>2100-01-01T00:00:00.000Z</Date></Expiration></Rule>\
    <Rule><ID>days</ID><Status>Disabled</Status><Filter><And><Prefix>logs/</Prefix>\
    <Tag><Key>kind</Key><Value>debug</Value></Tag><ObjectSizeGreaterThan>10</ObjectSizeGreaterThan>\
    <ObjectSizeLessThan>1000</ObjectSizeLessThan></And></Filter><Expiration><Days>30</Days></Expiration></Rule>\
    <Rule><ID>old</ID><Status>Enabled</Status><Filter><Prefix>drafts/</Prefix></Filter>\
    <Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>\
    <NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays>\
    <NewerNoncurrentVersions>2</NewerNoncurrentVersions></NoncurrentVersionExpiration>\
    <AbortIncompleteMultipartUpload><DaysAfterInitiation>3</DaysAfterInitiation></AbortIncompleteMultipartUpload></Rule>\
    </LifecycleConfiguration>";

/// Tags of a bucket or an object.
pub const TAGS: &str = "<Tagging><TagSet><Tag><Key>team</Key><Value>sales</Value></Tag></TagSet></Tagging>";

pub const VERSIONING_ENABLED: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

pub const VERSIONING_SUSPENDED: &str =
    "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>";

/// Object lock with a default retention.
pub const OBJECT_LOCK: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
    <DefaultRetention><Mode>GOVERNANCE</Mode><Years>75</Years></DefaultRetention></Rule></ObjectLockConfiguration>";

pub const LEGAL_HOLD: &str = "<LegalHold><Status>ON</Status></LegalHold>";

pub const RETAINED_UNTIL: &str = "2100-01-01T00:00:00Z";
