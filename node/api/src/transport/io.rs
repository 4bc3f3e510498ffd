//! Byte streams, and the two traits that create them: [`Dialer`] and [`Acceptor`]. They use TCP in production, and a
//! simulated network in tests. [`tls`](super::tls) adds TLS to either.

use std::{
    future::Future,
    io::{self, IoSlice},
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::future::BoxFuture;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf, copy, sink},
    net::{TcpListener, TcpStream},
    time::{Instant, Sleep, sleep, timeout_at},
};

use super::names;
use super::secret::NodeSecrets;
use super::tls::TlsContext;

/// Maximum number of connections that the system keeps until a listener accepts them. Linux lowers it to
/// `net.core.somaxconn`.
const BACKLOG: i32 = 4096;
/// Interval at which a waiting write is tried again; see [`TcpIo`].
const WRITE_RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Byte stream of a connection.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// Boxed byte stream of a connection.
pub type BoxIo = Box<dyn Io>;

/// Makes outgoing connections.
pub trait Dialer: Send + Sync + 'static {
    /// Connects to `address` (`host:port`). The caller sets the time limit.
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxIo>>;

    /// Connects to a node whose number is known. With TLS, the certificate of the node must name this number,
    /// but need not name the address.
    fn dial_node<'a>(&'a self, address: &'a str, _node_id: u64) -> BoxFuture<'a, io::Result<BoxIo>> {
        self.dial(address)
    }

    /// Connects like [`dial`](Self::dial), but never presents a certificate of this side.
    fn dial_anonymously<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxIo>> {
        self.dial(address)
    }

    /// Returns the secrets that the preamble of each connection proves. Only a node without TLS has any.
    #[doc(hidden)]
    fn secrets(&self) -> Option<&dyn NodeSecrets> {
        None
    }
}

/// Accepts incoming connections.
pub trait Acceptor: Send + 'static {
    /// Returns the next connection and the address of its other side, for logs. An implementation must not
    /// wait for bytes of the other side, and must allow that the future is dropped at any time.
    fn accept(&mut self) -> impl Future<Output = io::Result<(BoxIo, String)>> + Send;

    /// Returns the certificates for the TLS handshake with which each connection begins; `None`: no TLS. The
    /// caller of [`accept`](Self::accept) performs the handshake.
    fn tls(&self) -> Option<TlsContext> {
        None
    }
}

/// Connects over TCP.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpDialer;

impl Dialer for TcpDialer {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxIo>> {
        Box::pin(async move {
            let stream = names::connect(address).await?;
            configure(&stream)?;
            Ok(Box::new(TcpIo { stream, retry: None }) as BoxIo)
        })
    }
}

impl Acceptor for TcpListener {
    async fn accept(&mut self) -> io::Result<(BoxIo, String)> {
        let (stream, peer) = TcpListener::accept(self).await?;
        // If the connection is closed already, the first read reports it.
        let _ = configure(&stream);
        Ok((Box::new(TcpIo { stream, retry: None }), peer.to_string()))
    }
}

/// Lets many connections wait for this listener. With the default of 128, further ones take a second or more to open.
///
/// # Errors
/// Those of the system.
#[doc(hidden)]
pub fn raise_backlog(listener: &TcpListener) -> io::Result<()> {
    SockRef::from(listener).listen(BACKLOG)
}

/// TCP connection whose writes show the progress of a slow reader.
///
/// The system wakes a writer only when a third of the send buffer is free, which can be more than 1 MiB. Until then, a
/// slow reader looks like a dead one. But a write succeeds as soon as any space is free, so a waiting write is
/// tried again at intervals. A smaller buffer, or `TCP_NOTSENT_LOWAT`, would cost fast connections more wake-ups.
struct TcpIo {
    stream: TcpStream,
    /// Time of the next attempt; `None`: the last write did not wait.
    retry: Option<Pin<Box<Sleep>>>,
}

impl TcpIo {
    /// Returns the result of a write. If it has to wait, calls `send` at intervals.
    fn or_retry(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
        send: impl Fn(SockRef<'_>) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        if written.is_ready() {
            self.retry = None;
            return written;
        }
        let retry = self.retry.get_or_insert_with(|| Box::pin(sleep(WRITE_RETRY_INTERVAL)));
        loop {
            ready!(retry.as_mut().poll(cx));
            match send(SockRef::from(&self.stream)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    retry.as_mut().reset(Instant::now() + WRITE_RETRY_INTERVAL);
                }
                // The timer stays expired, so the next writes fill the rest of the free space at once.
                sent => return Poll::Ready(sent),
            }
        }
    }
}

impl AsyncRead for TcpIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for TcpIo {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.or_retry(cx, written, |socket| socket.send(buf))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.or_retry(cx, written, |socket| socket.send_vectored(bufs))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Disables Nagle's algorithm, because frames are written whole. Enables keep-alive, so that the connection
/// of a dead machine does not keep its slot for ever.
fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let keepalive =
        TcpKeepalive::new().with_time(Duration::from_secs(60)).with_interval(Duration::from_secs(10));
    SockRef::from(stream).set_tcp_keepalive(&keepalive)
}

/// Sends the last bytes of a connection, and waits until the other side has closed it. The caller sets the
/// time limit.
///
/// If a socket is closed while it has received bytes that were not read, the system resets the connection.
/// The other side may then lose the last message. So this function reads everything that the other side still
/// sends.
pub(super) async fn send_and_close<S>(io: &mut S, last: &[u8])
where
    S: AsyncRead + AsyncWrite + Unpin + ?Sized,
{
    let sent = async {
        io.write_all(last).await?;
        io.flush().await?;
        io.shutdown().await
    };
    if sent.await.is_ok() {
        // An error means that the other side has reset the connection. Then it is closed, too.
        let _ = copy(io, &mut sink()).await;
    }
}

/// Time at which the other side of the watched connections last accepted or sent bytes. Clones share it.
///
/// The operating system accepts small writes even if the other side is dead. So a write counts as movement
/// only if it had to wait first.
#[derive(Clone, Debug)]
pub struct TransferProgress {
    /// Time from which `moved_ms` counts.
    since: Instant,
    /// Time of the last movement, in milliseconds after `since`.
    moved_ms: Arc<AtomicU64>,
}

impl Default for TransferProgress {
    fn default() -> Self {
        Self { since: Instant::now(), moved_ms: Arc::default() }
    }
}

impl TransferProgress {
    /// Adds a connection to those that are watched.
    pub fn watch(&self, io: BoxIo) -> BoxIo {
        self.note_movement();
        Box::new(Watched { io, progress: self.clone(), is_blocked: false })
    }

    /// Returns the time since bytes last moved.
    pub fn silence(&self) -> Duration {
        self.last().elapsed()
    }

    /// Waits for `work` while bytes move. Returns `None` if no byte has moved for `silence_max`.
    pub async fn wait<T>(&self, silence_max: Duration, work: impl Future<Output = T>) -> Option<T> {
        let begun = Instant::now();
        let give_up_at = || self.last().max(begun) + silence_max;
        let mut work = pin!(work);
        loop {
            match timeout_at(give_up_at(), work.as_mut()).await {
                Ok(done) => return Some(done),
                Err(_) if give_up_at() <= Instant::now() => return None,
                // Bytes have moved during the wait.
                Err(_) => {}
            }
        }
    }

    fn last(&self) -> Instant {
        self.since + Duration::from_millis(self.moved_ms.load(Ordering::Relaxed))
    }

    /// Records a sign of life of the other side.
    #[doc(hidden)]
    pub fn note_movement(&self) {
        let now = u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.moved_ms.store(now, Ordering::Relaxed);
    }
}

struct Watched {
    io: BoxIo,
    progress: TransferProgress,
    /// True if the last write has to wait.
    is_blocked: bool,
}

impl Watched {
    fn wrote(&mut self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        match &written {
            Poll::Pending => self.is_blocked = true,
            Poll::Ready(_) if std::mem::take(&mut self.is_blocked) => self.progress.note_movement(),
            Poll::Ready(_) => {}
        }
        written
    }
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.io).poll_read(cx, buf);
        if read.is_ready() {
            self.progress.note_movement();
        }
        read
    }
}

impl AsyncWrite for Watched {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write(cx, buf);
        self.wrote(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        self.wrote(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    const SILENCE_MAX: Duration = Duration::from_secs(10);

    /// Catches: a fixed deadline, which ends every attempt to send a long value over a slow link.
    #[tokio::test(start_paused = true)]
    async fn a_slow_transfer_is_no_silence_and_small_writes_prove_nothing() {
        let (ours, mut theirs) = tokio::io::duplex(100);
        let progress = TransferProgress::default();
        let mut io = progress.watch(Box::new(ours));
        let reader = tokio::spawn(async move {
            let mut buffer = [0; 100];
            for _ in 0..10 {
                tokio::time::sleep(SILENCE_MAX / 2).await;
                theirs.read_exact(&mut buffer).await.unwrap();
            }
            theirs
        });
        let sent = progress.wait(SILENCE_MAX, io.write_all(&[7; 1000])).await;
        assert!(sent.is_some_and(|sent| sent.is_ok()));
        let _theirs = reader.await.unwrap();
        assert!(progress.silence() < SILENCE_MAX);

        tokio::time::advance(SILENCE_MAX).await;
        io.write_all(&[7]).await.unwrap();
        assert!(progress.silence() >= SILENCE_MAX, "the other side has not read the byte");
        assert!(progress.wait(SILENCE_MAX, std::future::pending::<()>()).await.is_none());
    }
}
