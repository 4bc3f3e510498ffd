//! HTTP/1.1 client that sends each request once, as it is. Unlike a library, it also sends wrong and unfinished requests.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kv_api::transport::{BoxIo, Dialer, TcpDialer};
use kv_client::Bytes;
use tokio::io::{
    AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, ReadHalf, WriteHalf,
};
use tokio::time::timeout;

/// Time after which a request counts as hung, also on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);

/// Sends requests to one node, each on a new connection: if that to a killed node were reused, the outcome would be unknown.
///
/// A request is written as its method, a space, and the encoded path and query: `GET /a?list`.
#[derive(Clone)]
pub struct HttpClient {
    dialer: Arc<dyn Dialer>,
    address: String,
    deadline: Duration,
}

/// Reason why a request has no answer.
#[derive(Debug)]
pub enum HttpFailure {
    /// No connection was opened.
    NotSent(io::Error),
    /// The request may have arrived.
    NoAnswer(io::Error),
}

impl HttpClient {
    /// Returns a client that connects with TCP.
    #[must_use]
    pub fn new(address: &str) -> Self {
        Self { dialer: Arc::new(TcpDialer), address: address.into(), deadline: PATIENCE }
    }

    /// Opens connections in another way.
    #[must_use]
    pub fn through(self, dialer: Arc<dyn Dialer>) -> Self {
        Self { dialer, ..self }
    }

    /// Sets the time after which the client leaves.
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    /// Returns the address of the node.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Opens a connection, for several requests or for a part of one.
    pub async fn connect(&self) -> HttpConnection {
        self.try_connect().await.unwrap()
    }

    async fn try_connect(&self) -> io::Result<HttpConnection> {
        let (reader, writer) =
            tokio::io::split(timeout(self.deadline, self.dialer.dial(&self.address)).await??);
        Ok(HttpConnection { reader: BufReader::new(reader), writer, client: self.clone() })
    }

    /// Opens a connection, and sends the head of a request.
    pub async fn begin(&self, request: &str, headers: &[(&str, &str)]) -> HttpConnection {
        let mut connection = self.connect().await;
        connection.send_head(request, headers).await;
        connection
    }

    /// Sends a request with the length of its body.
    ///
    /// # Errors
    /// No complete answer has arrived in time.
    pub async fn try_send(
        &self,
        request: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Result<HttpAnswer, HttpFailure> {
        let mut connection = self.try_connect().await.map_err(HttpFailure::NotSent)?;
        connection.try_exchange(request, headers, &body.into()).await.map_err(HttpFailure::NoAnswer)
    }

    /// Sends a request that must get an answer.
    pub async fn send(&self, request: &str, headers: &[(&str, &str)], body: impl Into<Bytes>) -> HttpAnswer {
        self.try_send(request, headers, body)
            .await
            .unwrap_or_else(|failure| panic!("{request:.99}: {failure:?}"))
    }

    /// Sends a request without headers and body.
    pub async fn ask(&self, request: &str) -> HttpAnswer {
        self.send(request, &[], "").await
    }

    fn head(&self, request: &str, headers: &[(&str, &str)]) -> String {
        let host = headers.iter().all(|(name, _)| *name != "host").then_some(("host", &*self.address));
        let lines: String =
            host.iter().chain(headers).map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        format!("{request} HTTP/1.1\r\n{lines}\r\n")
    }
}

/// Open connection. Each step panics at the deadline of its client.
pub struct HttpConnection {
    reader: BufReader<ReadHalf<BoxIo>>,
    writer: WriteHalf<BoxIo>,
    client: HttpClient,
}

impl HttpConnection {
    /// Sends any bytes. A node that has refused the request may have closed the connection; its answer tells that.
    pub async fn send(&mut self, bytes: &[u8]) -> &mut Self {
        _ = timeout(self.client.deadline, self.writer.write_all(bytes)).await.unwrap();
        self
    }

    /// Sends the head of a request. Adds `host`, unless it is among the headers.
    pub async fn send_head(&mut self, request: &str, headers: &[(&str, &str)]) -> &mut Self {
        self.send(self.client.head(request, headers).as_bytes()).await
    }

    /// Closes the sending side only.
    pub async fn end_sending(&mut self) {
        self.writer.shutdown().await.unwrap();
    }

    /// Sends a whole request with the length of its body, and reads the answer.
    pub async fn exchange(&mut self, request: &str, headers: &[(&str, &str)], body: &[u8]) -> HttpAnswer {
        self.try_exchange(request, headers, body).await.unwrap()
    }

    async fn try_exchange(
        &mut self,
        request: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> io::Result<HttpAnswer> {
        let Self { reader, writer, client } = self;
        let length = body.len().to_string();
        let head = client.head(request, &[headers, &[("content-length", &length)]].concat());
        let sending = async {
            writer.write_all(head.as_bytes()).await?;
            writer.write_all(body).await
        };
        let has_body = !request.starts_with("HEAD ");
        // A refusal may come before the end of the body.
        let (_, answer) =
            timeout(client.deadline, async { tokio::join!(sending, read_answer(reader, has_body)) }).await?;
        answer
    }

    /// Reads the next answer.
    pub async fn answer(&mut self) -> HttpAnswer {
        let has_body = true;
        timeout(self.client.deadline, read_answer(&mut self.reader, has_body)).await.unwrap().unwrap()
    }

    /// Reads only the head of the next answer, and returns its status. `None`: the connection has ended without one.
    pub async fn status(&mut self) -> Option<u16> {
        let has_body = false;
        let answer = timeout(self.client.deadline, read_answer(&mut self.reader, has_body)).await.unwrap();
        answer.ok().map(|answer| answer.status)
    }

    /// Reads up to the next line with this start, such as a field of an event, and returns its rest. `None`: the stream of
    /// events or the connection has ended.
    pub async fn field(&mut self, start: &str) -> Option<String> {
        let reading = async {
            loop {
                // The last chunk has the length 0.
                let line = read_line(&mut self.reader).await.ok().filter(|line| line != "0")?;
                if let Some(rest) = line.strip_prefix(start) {
                    return Some(rest.to_owned());
                }
            }
        };
        timeout(self.client.deadline, reading).await.unwrap()
    }

    /// Reads until the node closes the connection.
    pub async fn rest(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        timeout(self.client.deadline, self.reader.read_to_end(&mut bytes)).await.unwrap().unwrap();
        bytes
    }
}

type Reader = BufReader<ReadHalf<BoxIo>>;

/// Returns a line without its end.
async fn read_line(reader: &mut Reader) -> io::Result<String> {
    let mut line = String::new();
    reader.read_line(&mut line).await?;
    let whole = line.strip_suffix('\n').ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(whole.trim_end_matches('\r').to_owned())
}

async fn read_answer(reader: &mut Reader, may_have_body: bool) -> io::Result<HttpAnswer> {
    // Such as `HTTP/1.1 200 OK`.
    let status = read_line(reader).await?.split(' ').nth(1).unwrap().parse().unwrap();
    let mut answer = HttpAnswer { status, headers: Vec::new(), body: Bytes::new() };
    while let Some((name, value)) = read_line(reader).await?.split_once(':') {
        answer.headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
    }
    if may_have_body && !matches!(status, 100 | 204 | 304) {
        answer.body = read_body(reader, &answer).await?.into();
    }
    Ok(answer)
}

async fn read_body(reader: &mut Reader, head: &HttpAnswer) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    if let Some(length) = head.header("content-length") {
        body.resize(length.parse().unwrap(), 0);
        reader.read_exact(&mut body).await?;
    } else if head.header("transfer-encoding") == Some("chunked") {
        loop {
            let start = body.len();
            body.resize(start + usize::from_str_radix(&read_line(reader).await?, 16).unwrap(), 0);
            reader.read_exact(&mut body[start..]).await?;
            assert_eq!(read_line(reader).await?, "", "the end of a chunk");
            if body.len() == start {
                break;
            }
        }
    } else {
        reader.read_to_end(&mut body).await?;
    }
    Ok(body)
}

/// Complete answer.
#[derive(Debug)]
pub struct HttpAnswer {
    /// Such as 200.
    pub status: u16,
    /// Names in lower case, and values.
    pub headers: Vec<(String, String)>,
    /// Without the framing of chunks.
    pub body: Bytes,
}

impl HttpAnswer {
    /// Returns the first header with this name, which is in lower case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_str())
    }

    /// Returns the ETag, with its quotation marks.
    #[must_use]
    pub fn etag(&self) -> String {
        self.header("etag").unwrap().into()
    }

    /// Returns a body that is text.
    #[must_use]
    pub fn text(&self) -> &str {
        str::from_utf8(&self.body).unwrap()
    }

    /// Returns a body that is JSON.
    #[must_use]
    pub fn json(&self) -> serde_json::Value {
        self.text().parse().unwrap()
    }

    /// Returns the contents of all XML elements with this name.
    #[must_use]
    pub fn fields(&self, name: &str) -> Vec<&str> {
        let end = format!("</{name}>");
        self.text().split(&format!("<{name}>")).skip(1).map(|rest| rest.split_once(&end).unwrap().0).collect()
    }

    /// Checks that the request has succeeded.
    #[track_caller]
    pub fn ok(self) -> Self {
        assert!((200..300).contains(&self.status), "{}: {}", self.status, self.text());
        self
    }

    /// Checks status and code of an error of S3.
    #[track_caller]
    pub fn fails(self, status: u16, code: &str) -> Self {
        assert_eq!((self.status, self.fields("Code")), (status, vec![code]), "{}", self.text());
        self
    }
}
