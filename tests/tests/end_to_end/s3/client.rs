//! The least S3 client: it signs any request with version 4, and sends it once.

use std::time::{Duration, SystemTime};

use kv_client::Bytes;
use reqwest::Method;
use reqwest::header::HeaderMap;
use ring::{digest, hmac};

/// Sends requests to one node, each on a new connection: if that to a killed node were reused, the outcome would be unknown.
#[derive(Clone)]
pub struct S3Client {
    http: reqwest::Client,
    node: String,
    access_key: String,
    secret: String,
    deadline: Duration,
}

#[derive(Debug)]
pub struct S3Answer {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

fn hex(bytes: impl AsRef<[u8]>) -> String {
    bytes.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Encodes a key for a path, or a value for a query.
pub fn encoded(text: &str) -> String {
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}

impl S3Client {
    pub fn new(node: &str) -> Self {
        // Another test of this program may have installed it.
        #[expect(deprecated, reason = "the same provider as for nodes")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).pool_max_idle_per_host(0);
        let (access_key, secret, deadline) =
            ("anonymous".into(), "anonymous".into(), Duration::from_secs(120));
        Self { http: http.build().unwrap(), node: node.into(), access_key, secret, deadline }
    }

    /// Returns the client below, for requests without a signature.
    pub fn http(&self) -> &reqwest::Client {
        &self.http
    }

    pub fn at(&self, node: &str, deadline: Duration) -> Self {
        Self { node: node.into(), deadline, ..self.clone() }
    }

    pub fn as_user(&self, access_key: &str, secret: &str) -> Self {
        Self { access_key: access_key.into(), secret: secret.into(), ..self.clone() }
    }

    /// Returns these headers together with those of the signature.
    pub fn signed_headers(&self, request: &str, headers: &[(&str, &str)]) -> Vec<(String, String)> {
        let (method, target) = request.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let time = humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(['-', ':'], "");
        let mut signed = vec![("x-amz-date", &*time), ("x-amz-content-sha256", "UNSIGNED-PAYLOAD")];
        signed.extend(headers.iter().all(|(name, _)| *name != "host").then_some(("host", &*self.node)));
        signed.extend(headers);
        signed.sort();
        let parameters = query.split('&').filter(|parameter| !parameter.is_empty());
        let mut parameters: Vec<_> =
            parameters.map(|text| text.split_once('=').unwrap_or((text, ""))).collect();
        parameters.sort();
        let parameters: Vec<_> = parameters.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let lines: String = signed.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let names = signed.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
        let canonical =
            format!("{method}\n{path}\n{}\n{lines}\n{names}\nUNSIGNED-PAYLOAD", parameters.join("&"));
        let scope = format!("{}/here/s3/aws4_request", &time[..8]);
        let text = format!(
            "AWS4-HMAC-SHA256\n{time}\n{scope}\n{}",
            hex(digest::digest(&digest::SHA256, canonical.as_bytes()))
        );
        let sign = |key: Vec<u8>, text: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
        };
        let signature =
            hex(scope.split('/').chain([&*text]).fold(format!("AWS4{}", self.secret).into_bytes(), sign));
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={signature}",
            self.access_key
        );
        signed.push(("authorization", &authorization));
        signed.into_iter().map(|(name, value)| (name.into(), value.into())).collect()
    }

    /// `request`: method, a space, and the encoded path and query. The names of `headers` are in lower case.
    pub async fn try_send(
        &self,
        request: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> reqwest::Result<S3Answer> {
        let signed = self.signed_headers(request, headers);
        let (method, target) = request.split_once(' ').unwrap();
        let (url, body) = (format!("http://{}{target}", self.node), body.into());
        let request =
            self.http.request(Method::from_bytes(method.as_bytes()).unwrap(), url).timeout(self.deadline);
        let request = request.header("content-length", body.len());
        let response = signed
            .iter()
            .fold(request, |request, (name, value)| request.header(name, value))
            .body(body)
            .send()
            .await?;
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        Ok(S3Answer { status, headers, body: response.bytes().await? })
    }

    pub async fn send(&self, request: &str, headers: &[(&str, &str)], body: impl Into<Bytes>) -> S3Answer {
        self.try_send(request, headers, body).await.unwrap()
    }

    /// Sends a request without headers and body.
    pub async fn ask(&self, request: &str) -> S3Answer {
        self.send(request, &[], "").await
    }
}

impl S3Answer {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| str::from_utf8(value.as_bytes()).unwrap())
    }

    pub fn etag(&self) -> String {
        self.header("etag").unwrap().into()
    }

    pub fn text(&self) -> &str {
        str::from_utf8(&self.body).unwrap()
    }

    /// Returns the contents of all elements with this name.
    pub fn fields(&self, name: &str) -> Vec<&str> {
        let (start, end) = (format!("<{name}>"), format!("</{name}>"));
        self.text().split(&start).skip(1).map(|rest| rest.split_once(&end).unwrap().0).collect()
    }

    #[track_caller]
    pub fn ok(self) -> Self {
        assert!((200..300).contains(&self.status), "{}: {}", self.status, self.text());
        self
    }

    /// Checks status and code of an error.
    #[track_caller]
    pub fn fails(self, status: u16, code: &str) -> Self {
        assert_eq!((self.status, self.fields("Code")), (status, vec![code]), "{}", self.text());
        self
    }
}
