//! The two ways to move a value: HTTP, and the Rust client.

use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use kv_client::{Client, PutOptions};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::content::{Content, ContentCheck};

/// Way to the cluster.
pub enum Way {
    /// Address of a node.
    Http(String),
    Rust(Client),
}

/// End of a request.
#[derive(Debug)]
pub enum Ending {
    /// This many bytes were moved.
    Whole(u64),
    /// A download found no key.
    Missing,
    /// The caller has left its upload, as planned.
    Abandoned,
    /// A download has begun, but not ended.
    Cut(String),
    Failed(String),
}

/// Keeps a transfer at a steady speed.
pub struct Throttle {
    bytes_per_second: f64,
    next: Instant,
    /// Cancelled when the rest may move at full speed.
    hurry: CancellationToken,
}

impl Throttle {
    pub fn new(bytes_per_second: f64, hurry: CancellationToken) -> Self {
        Self { bytes_per_second, next: Instant::now(), hurry }
    }

    pub fn none() -> Self {
        Self::new(f64::INFINITY, CancellationToken::new())
    }

    /// Returns the bytes for a fifth of a second, but at most 256 KiB.
    fn piece_bytes(&self) -> usize {
        let bytes_per_second = if self.hurry.is_cancelled() { f64::INFINITY } else { self.bytes_per_second };
        (bytes_per_second / 5.0).min(262_144.0) as usize
    }

    async fn pass(&mut self, bytes: usize) {
        self.next += Duration::from_secs_f64(bytes as f64 / self.bytes_per_second);
        if self.next > Instant::now() {
            self.hurry.run_until_cancelled(sleep_until(self.next)).await;
        }
    }

    /// Returns the first `bytes` of a content, at this speed.
    fn send(self, content: Content, bytes: u64) -> impl Stream<Item = Bytes> + Send {
        let state = (self, content.blocks(), Bytes::new(), bytes as usize);
        stream::unfold(state, |(mut throttle, mut blocks, mut block, left)| async move {
            if block.is_empty() {
                block = blocks.next()?;
            }
            let piece = block.split_to(block.len().min(throttle.piece_bytes()).min(left));
            throttle.pass(piece.len()).await;
            let left = left - piece.len();
            (!piece.is_empty()).then_some((piece, (throttle, blocks, block, left)))
        })
    }
}

impl Way {
    pub async fn download(&self, key: u64, throttle: Throttle) -> Ending {
        let ending = match self {
            Self::Http(address) => http_download(address, key, throttle).await,
            Self::Rust(client) => rust_download(client, key, throttle).await,
        };
        ending.unwrap_or_else(failed)
    }

    /// Stores a content, or leaves after `sent_bytes` if the content is longer.
    pub async fn upload(&self, content: Content, sent_bytes: u64, throttle: Throttle) -> Ending {
        let (pieces, is_abandoned) = (throttle.send(content, sent_bytes).boxed(), sent_bytes < content.bytes);
        let ending = match self {
            Self::Http(address) => http_upload(address, content, pieces, is_abandoned).await,
            Self::Rust(client) => {
                let pieces = pieces.map(Ok).chain(stream::iter(is_abandoned.then_some(Err("abandoned"))));
                let options = PutOptions::new().length(content.bytes).discard_on_error();
                match client.put_stream_with(content.key.to_string(), pieces.boxed(), options).await {
                    Ok(_) if is_abandoned => Err(anyhow::anyhow!("an abandoned upload was stored")),
                    Ok(_) => Ok(Ending::Whole(content.bytes)),
                    Err(kv_client::Error::Content(_)) if is_abandoned => Ok(Ending::Abandoned),
                    Err(error) => Err(error.into()),
                }
            }
        };
        ending.unwrap_or_else(failed)
    }

    pub async fn delete(&self, key: u64) -> Ending {
        let deleted = async {
            match self {
                Self::Http(address) => expect_200(request(address, "DELETE", key, 0).await?).await?,
                Self::Rust(client) => _ = client.delete(key.to_string()).await?,
            }
            Ok(Ending::Whole(0))
        };
        deleted.await.unwrap_or_else(failed)
    }
}

fn failed(error: anyhow::Error) -> Ending {
    Ending::Failed(format!("{error:#}"))
}

async fn rust_download(client: &Client, key: u64, mut throttle: Throttle) -> anyhow::Result<Ending> {
    let Some(mut value) = client.get_stream(key.to_string()).await? else { return Ok(Ending::Missing) };
    let mut check = ContentCheck::new(key, value.value_bytes);
    loop {
        match value.try_next().await {
            Ok(Some(piece)) => {
                check.add(&piece);
                throttle.pass(piece.len()).await;
            }
            Ok(None) => break,
            Err(error) => return Ok(Ending::Cut(error.to_string())),
        }
    }
    assert!(check.is_whole(), "the stream of key {key} has ended early without an error");
    Ok(Ending::Whole(value.value_bytes))
}

async fn http_download(address: &str, key: u64, mut throttle: Throttle) -> anyhow::Result<Ending> {
    let mut socket = request(address, "GET", key, 0).await?;
    let bytes = match read_head(&mut socket).await? {
        (200, bytes) => bytes,
        (404, _) => return Ok(Ending::Missing),
        (status, _) => return Err(refusal(status, socket).await),
    };
    let (mut check, mut buffer) = (ContentCheck::new(key, bytes), Vec::new());
    while !check.is_whole() {
        buffer.resize(throttle.piece_bytes(), 0);
        let read = match socket.read(&mut buffer).await {
            Ok(0) => return Ok(Ending::Cut(format!("the connection has ended before byte {bytes}"))),
            Ok(read) => read,
            Err(error) => return Ok(Ending::Cut(error.to_string())),
        };
        check.add(&buffer[..read]);
        throttle.pass(read).await;
    }
    Ok(Ending::Whole(bytes))
}

async fn http_upload(
    address: &str,
    content: Content,
    mut pieces: impl Stream<Item = Bytes> + Unpin,
    is_abandoned: bool,
) -> anyhow::Result<Ending> {
    let mut socket = request(address, "PUT", content.key, content.bytes).await?;
    while let Some(piece) = pieces.next().await {
        if let Err(error) = socket.write_all(&piece).await {
            // An early answer tells why.
            expect_200(socket).await?;
            return Err(error.into());
        }
    }
    if is_abandoned {
        return Ok(Ending::Abandoned);
    }
    expect_200(socket).await?;
    Ok(Ending::Whole(content.bytes))
}

async fn request(address: &str, method: &str, key: u64, bytes: u64) -> anyhow::Result<BufReader<TcpStream>> {
    let mut socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    let headers = format!("host: {address}\r\ncontent-length: {bytes}\r\nconnection: close");
    socket.write_all(format!("{method} /{key} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes()).await?;
    Ok(BufReader::new(socket))
}

/// Returns the status of an answer, and the length of its body.
async fn read_head(socket: &mut BufReader<TcpStream>) -> anyhow::Result<(u16, u64)> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        anyhow::ensure!(socket.read_line(&mut head).await? > 0, "the connection has ended without an answer");
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    Ok((head[9..12].parse()?, length.unwrap_or("0").parse()?))
}

async fn expect_200(mut socket: BufReader<TcpStream>) -> anyhow::Result<()> {
    match read_head(&mut socket).await? {
        (200, _) => Ok(()),
        (status, _) => Err(refusal(status, socket).await),
    }
}

async fn refusal(status: u16, mut socket: BufReader<TcpStream>) -> anyhow::Error {
    let mut body = String::new();
    // The status says enough if the body is lost.
    let _ = socket.read_line(&mut body).await;
    anyhow::anyhow!("status {status}: {}", body.trim())
}
