//! Connects to a host name over TCP. Remembers the addresses of names, for the time when no name server answers.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::watch;
use tokio::time::timeout;

/// Time for which a new connection waits for name servers if it knows earlier addresses.
const LOOKUP_WAIT: Duration = Duration::from_millis(300);
/// Maximum time for a connection to one address, if there are others.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of names to remember.
const NAMES_MAX: usize = 1000;

static NAMES: LazyLock<Names> = LazyLock::new(Names::default);

/// Connects to `address` (`host:port`). Tries the addresses of the host one after the other. The caller sets the time
/// limit.
pub(super) async fn connect(address: &str) -> io::Result<TcpStream> {
    let found = resolve(address).await?;
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for (left, address) in (0..found.len()).rev().zip(found) {
        let connecting = TcpStream::connect(address);
        let connected = match left {
            0 => connecting.await,
            _ => timeout(ADDRESS_TIMEOUT, connecting).await.unwrap_or_else(|late| Err(late.into())),
        };
        match connected {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Returns the addresses of `address` (`host:port`). A name has one lookup at a time, so silent name servers hold few threads.
///
/// # Errors
/// The name has never had an address.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    let name = address.to_owned();
    NAMES.find(address, async move { lookup_host(name).await.map(Iterator::collect) }).await
}

/// Addresses, or the reason why there are none. `None`: the name servers have not answered yet.
type Answer = Option<Result<Vec<SocketAddr>, String>>;

/// Names with their last addresses. Clones share them.
#[derive(Clone, Default)]
struct Names(Arc<Mutex<BTreeMap<String, Name>>>);

#[derive(Default)]
struct Name {
    /// Last addresses that name servers have returned. Empty: none yet.
    last: Vec<SocketAddr>,
    /// Lookup in progress.
    lookup: Option<watch::Receiver<Answer>>,
    /// Process that runs the lookup. After a fork, it never ends in the child.
    process: u32,
}

impl Names {
    /// Returns the addresses that `look_up` finds, or the last known ones if it fails or takes long. It continues even
    /// if the caller stops waiting, so that a later call finds the addresses.
    async fn find(
        &self,
        name: &str,
        look_up: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
    ) -> io::Result<Vec<SocketAddr>> {
        let (last, mut lookup) = self.begin(name, look_up);
        let answer = async {
            match lookup.wait_for(Option::is_some).await.as_deref() {
                Ok(Some(answer)) => answer.clone(),
                // The runtime of the lookup has ended.
                _ => Err("the search for the name was interrupted".into()),
            }
        };
        if last.is_empty() {
            return answer.await.map_err(io::Error::other);
        }
        match timeout(LOOKUP_WAIT, answer).await {
            Ok(Ok(found)) => Ok(found),
            Ok(Err(_)) | Err(_) => Ok(last),
        }
    }

    /// Begins a lookup, unless there is one. Returns the last known addresses, and the answer to come.
    fn begin(
        &self,
        name: &str,
        look_up: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
    ) -> (Vec<SocketAddr>, watch::Receiver<Answer>) {
        let mut names = self.0.lock();
        if names.len() >= NAMES_MAX && !names.contains_key(name) {
            names.pop_first();
        }
        let known = names.entry(name.to_owned()).or_default();
        // If the runtime of a lookup has ended, its channel is closed.
        if let Some(lookup) = known.lookup.as_ref().filter(|lookup| lookup.has_changed().is_ok())
            && known.process == std::process::id()
        {
            return (known.last.clone(), lookup.clone());
        }
        let (sender, lookup) = watch::channel(None);
        known.lookup = Some(lookup.clone());
        known.process = std::process::id();
        let (names, name) = (self.clone(), name.to_owned());
        tokio::spawn(async move {
            let answer = look_up.await.map_err(|error| error.to_string());
            if let Some(known) = names.0.lock().get_mut(&name) {
                known.lookup = None;
                if let Ok(found) = &answer
                    && !found.is_empty()
                {
                    known.last.clone_from(found);
                }
            }
            sender.send_replace(Some(answer));
        });
        (known.last.clone(), lookup)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    /// Catches: a cluster that finds no leader after the loss of one machine, because a name server is silent, too.
    #[tokio::test(start_paused = true)]
    async fn last_addresses_are_used_while_name_servers_are_silent() {
        let (names, found) = (Names::default(), vec![address(1)]);
        let (first, second) = (found.clone(), vec![address(2)]);
        assert_eq!(names.find("a:1", async move { Ok(first) }).await.unwrap(), found);
        assert_eq!(names.find("a:1", pending()).await.unwrap(), found);
        assert_eq!(names.0.lock()["a:1"].last, found);
        // A failed search says nothing about the addresses either.
        let failed = async { Err(io::Error::other("no name server")) };
        assert_eq!(names.find("b:1", async { Ok(vec![address(3)]) }).await.unwrap(), [address(3)]);
        assert_eq!(names.find("b:1", failed).await.unwrap(), [address(3)]);
        let moved = second.clone();
        assert_eq!(names.find("b:1", async move { Ok(moved) }).await.unwrap(), second);
    }

    /// Catches: a second name server that never gets asked, because each attempt begins with the first one, and ends
    /// before its timeout.
    #[tokio::test(start_paused = true)]
    async fn a_search_continues_after_its_caller_has_given_up() {
        let names = Names::default();
        let late = async {
            tokio::time::sleep(Duration::from_secs(5)).await;
            Ok(vec![address(7)])
        };
        assert!(timeout(Duration::from_secs(2), names.find("a:1", late)).await.is_err());
        assert!(timeout(Duration::from_secs(2), names.find("a:1", pending())).await.is_err());
        let found = timeout(Duration::from_secs(2), names.find("a:1", pending())).await.unwrap();
        assert_eq!(found.unwrap(), [address(7)]);
    }

    #[tokio::test]
    async fn an_unknown_name_is_an_error() {
        let names = Names::default();
        let failed = names.find("a:1", async { Err(io::Error::other("unknown")) }).await;
        assert_eq!(failed.unwrap_err().to_string(), "unknown");
    }
}
