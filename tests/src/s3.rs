//! The least S3 client: it signs any request with version 4, and sends it once.

use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use kv_client::Bytes;
use ring::{digest, hmac};

use crate::http::{HttpAnswer, HttpClient, HttpConnection, HttpFailure};

/// An [`HttpClient`] with the access key of a user. The names of headers must be in lower case.
#[derive(Clone)]
pub struct S3Client {
    http: HttpClient,
    access_key: String,
    secret: String,
    /// Service in the scope of its signatures.
    service: &'static str,
}

/// Encodes a key for a path, or a value for a query.
#[must_use]
pub fn encoded(text: &str) -> String {
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}

impl From<HttpClient> for S3Client {
    fn from(http: HttpClient) -> Self {
        Self { http, access_key: "anonymous".into(), secret: "anonymous".into(), service: "s3" }
    }
}

impl S3Client {
    /// Returns an anonymous client that connects with TCP.
    #[must_use]
    pub fn new(node: &str) -> Self {
        HttpClient::new(node).into()
    }

    /// Sets the time after which the client leaves.
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { http: self.http.with_deadline(deadline), ..self }
    }

    /// Returns a client of the same node with another access key.
    #[must_use]
    pub fn as_user(&self, access_key: &str, secret: &str) -> Self {
        Self { access_key: access_key.into(), secret: secret.into(), ..self.clone() }
    }

    /// Returns a client that signs requests to the native API, as the data browser does.
    #[must_use]
    pub fn for_native_api(&self) -> Self {
        Self { service: "kvnode", ..self.clone() }
    }

    /// Returns these headers together with those of the signature.
    #[must_use]
    pub fn signed_headers(&self, request: &str, headers: &[(&str, &str)]) -> Vec<(String, String)> {
        let (method, target) = request.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let time = timestamp();
        let mut signed = vec![("x-amz-date", &*time), ("x-amz-content-sha256", "UNSIGNED-PAYLOAD")];
        signed
            .extend(headers.iter().all(|(name, _)| *name != "host").then_some(("host", self.http.address())));
        signed.extend(headers);
        signed.sort();
        let lines: String = signed.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let names = signed.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
        let canonical =
            format!("{method}\n{path}\n{}\n{lines}\n{names}\nUNSIGNED-PAYLOAD", sorted_query(query));
        let scope = format!("{}/here/{}/aws4_request", &time[..8], self.service);
        let signature = self.sign_request(&time, &scope, &canonical);
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={signature}",
            self.access_key
        );
        signed.push(("authorization", &authorization));
        signed.into_iter().map(|(name, value)| (name.into(), value.into())).collect()
    }

    /// Returns a URL for a request, which lasts 10 minutes.
    #[must_use]
    pub fn presigned(&self, request: &str) -> String {
        let (method, target) = request.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let time = timestamp();
        let scope = format!("{}/here/{}/aws4_request", &time[..8], self.service);
        let credential = encoded(&format!("{}/{scope}", self.access_key));
        let of_signature = format!(
            "X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={credential}&X-Amz-Date={time}&X-Amz-Expires=600\
             &X-Amz-SignedHeaders=host"
        );
        let query = sorted_query(&format!("{of_signature}&{query}"));
        let host = self.http.address();
        let canonical = format!("{method}\n{path}\n{query}\nhost:{host}\n\nhost\nUNSIGNED-PAYLOAD");
        format!(
            "http://{host}{path}?{query}&X-Amz-Signature={}",
            self.sign_request(&time, &scope, &canonical)
        )
    }

    fn sign_request(&self, time: &str, scope: &str, canonical: &str) -> String {
        let hash = hex::encode(digest::digest(&digest::SHA256, canonical.as_bytes()));
        self.sign(scope, &format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{hash}"))
    }

    fn sign(&self, scope: &str, text: &str) -> String {
        let sign = |key: Vec<u8>, text: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
        };
        hex::encode(scope.split('/').chain([text]).fold(format!("AWS4{}", self.secret).into_bytes(), sign))
    }

    /// Returns these fields together with those of a signed policy, which has these conditions, and lasts 10 minutes.
    #[must_use]
    pub fn form_fields(&self, conditions: &str, fields: &[(&str, &str)]) -> Vec<(String, String)> {
        let end = humantime::format_rfc3339_seconds(SystemTime::now() + Duration::from_secs(600));
        let of_signature =
            r#"["starts-with", "$x-amz-credential", ""], ["starts-with", "$x-amz-algorithm", ""]"#;
        let policy = format!(r#"{{"expiration": "{end}", "conditions": [{conditions}, {of_signature}]}}"#);
        let policy = BASE64_STANDARD.encode(policy);
        let scope = "20260101/here/s3/aws4_request";
        let credential = format!("{}/{scope}", self.access_key);
        let signature = self.sign(scope, &policy);
        let signed = [
            ("policy", &*policy),
            ("x-amz-algorithm", "AWS4-HMAC-SHA256"),
            ("x-amz-credential", &credential),
            ("x-amz-signature", &signature),
        ];
        fields.iter().chain(&signed).map(|(name, value)| ((*name).into(), (*value).into())).collect()
    }

    /// Returns the body of a form with [`form_fields`](Self::form_fields), and the boundary `BOUNDARY`.
    #[must_use]
    pub fn form(&self, conditions: &str, fields: &[(&str, &str)], file: &[u8]) -> Vec<u8> {
        let start = |name: &str| {
            format!(
                "--BOUNDARY\r\nContent-Disposition: form-data; name=\"{name}\"; filename=\"cat.png\"\r\n\r\n"
            )
        };
        let fields = self.form_fields(conditions, fields);
        let fields: String =
            fields.iter().map(|(name, value)| format!("{}{value}\r\n", start(name))).collect();
        [fields.as_bytes(), start("file").as_bytes(), file, b"\r\n--BOUNDARY--\r\n"].concat()
    }

    /// Opens a connection, and sends the head of a request whose body has this length.
    pub async fn begin(&self, request: &str, body_bytes: usize) -> HttpConnection {
        let mut signed = self.signed_headers(request, &[]);
        signed.push(("content-length".into(), body_bytes.to_string()));
        self.http.begin(request, &borrowed(&signed)).await
    }

    /// Signs a request, and sends it.
    ///
    /// # Errors
    /// No complete answer has arrived in time.
    pub async fn try_send(
        &self,
        request: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Result<HttpAnswer, HttpFailure> {
        self.http.try_send(request, &borrowed(&self.signed_headers(request, headers)), body).await
    }

    /// Sends a request that must get an answer.
    pub async fn send(&self, request: &str, headers: &[(&str, &str)], body: impl Into<Bytes>) -> HttpAnswer {
        self.http.send(request, &borrowed(&self.signed_headers(request, headers)), body).await
    }

    /// Sends a request without headers and body.
    pub async fn ask(&self, request: &str) -> HttpAnswer {
        self.send(request, &[], "").await
    }
}

fn timestamp() -> String {
    humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(['-', ':'], "")
}

fn sorted_query(query: &str) -> String {
    let parameters = query.split('&').filter(|parameter| !parameter.is_empty());
    let mut parameters: Vec<_> = parameters.map(|text| text.split_once('=').unwrap_or((text, ""))).collect();
    parameters.sort();
    parameters.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&")
}

fn borrowed(headers: &[(String, String)]) -> Vec<(&str, &str)> {
    headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}

/// Begins a multipart upload, and returns its path with the id.
pub async fn begin(s3: &S3Client, path: &str) -> String {
    let created = s3.send(&format!("POST {path}?uploads"), &[("x-amz-meta-by", "test")], "").await.ok();
    format!("{path}?uploadId={}", created.fields("UploadId")[0])
}

/// Completes a multipart upload with these numbers and ETags of parts.
pub async fn complete(s3: &S3Client, upload: &str, parts: &[(u16, &str)]) -> HttpAnswer {
    complete_if(s3, upload, parts, &[]).await
}

/// [`complete`] with the headers of conditions.
pub async fn complete_if(
    s3: &S3Client,
    upload: &str,
    parts: &[(u16, &str)],
    conditions: &[(&str, &str)],
) -> HttpAnswer {
    let part = |(number, etag): &(u16, &str)| {
        format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
    };
    let parts: String = parts.iter().map(part).collect();
    s3.send(
        &format!("POST {upload}"),
        conditions,
        format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>"),
    )
    .await
}
