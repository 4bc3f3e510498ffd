//! Context of a command: the options, the output, and clients of the cluster.

use std::io::IsTerminal as _;
use std::path::Path;
use std::pin::pin;
use std::sync::{Once, OnceLock};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::future::{BoxFuture, Either, LocalBoxFuture, select};
use futures::stream::FuturesUnordered;
use kv_api::ranges::GroupId;
use kv_client::{Admin, Builder, Client, Error, Tls, Token};

use crate::args::Global;
use crate::exit::{Exit, Failure};
use crate::local;
use crate::node_token;
use crate::output::Output;
use crate::progress::{Style, message};
use crate::stopped::StoppedNode;

/// Time without a connection after which a message tells the user.
const ANNOUNCED_AFTER: Duration = Duration::from_secs(1);

/// Time between two checks whether the nodes still answer during a long command.
const OUTAGE_CHECK: Duration = Duration::from_secs(3);

/// Default deadline of a request without a long value.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Deadline of a request to one of several nodes, so that a node that does not answer costs little time.
const QUICK_TIMEOUT: Duration = Duration::from_secs(2);

/// Time that an endpoint has for its answer before the next one is asked, too.
const TURN: Duration = Duration::from_secs(1);

/// Default deadline for import and export: long enough for a node to restart.
const PATIENT_TIMEOUT: Duration = Duration::from_secs(60);

/// Default deadline of requests that may read or write all data of a node.
const LONG_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);

/// Time between two short requests that check if the nodes still answer during a request with
/// [`LONG_TIMEOUT`].
pub const SHORT_REQUEST_INTERVAL: Duration = Duration::from_secs(2);

/// Input of every command.
pub struct Context {
    /// Options of all commands.
    pub global: Global,
    /// Output of the result.
    pub out: Output,
    /// Number and address of the node that [`Context::chosen_node`] returns; `None`: not chosen yet.
    pub node: Option<(u64, String)>,
    /// Data directory that answers all clients in place of the nodes.
    pub stopped: Option<StoppedNode>,
}

impl Context {
    /// Chooses the style in which progress is shown.
    pub fn progress(&self) -> Style {
        let piped_json = self.out.is_json() && !self.out.is_terminal();
        Style::choose(self.global.progress, std::io::stderr().is_terminal(), piped_json)
    }

    /// Returns the token in `--token-file`.
    ///
    /// # Errors
    /// The file cannot be used.
    pub fn token(&self) -> Result<Option<Token>, Failure> {
        Ok(token_text(&self.global)?.and_then(|text| text.parse().ok()))
    }

    /// Prepares a client. `timeout` applies to nodes, unless the user has set one.
    fn builder(&self, timeout: Option<Duration>) -> Result<Builder, Failure> {
        match &self.stopped {
            // A page does not pause among deleted keys, so it may take long.
            Some(stopped) => Ok(stopped.builder().deadline(self.global.timeout.unwrap_or(LONG_TIMEOUT))),
            None => builder(&self.global, timeout),
        }
    }

    /// Creates a client for single requests. A write whose outcome is unknown is reported, not repeated.
    ///
    /// # Errors
    /// The certificates or the token cannot be used.
    pub fn client(&self) -> Result<Client, Failure> {
        build(self.builder(None)?)
    }

    /// Creates a client that repeats writes with unknown outcome. Use it for deletes, and for puts of the same
    /// bytes.
    ///
    /// # Errors
    /// The certificates or the token cannot be used.
    pub fn repeating_client(&self) -> Result<Client, Failure> {
        build(self.builder(None)?.retry_unknown_writes(true))
    }

    /// Creates a client like [`Self::repeating_client`], with a deadline that is long enough for a node to restart.
    ///
    /// # Errors
    /// The certificates or the token cannot be used.
    pub fn patient_client(&self) -> Result<Client, Failure> {
        build(self.builder(Some(PATIENT_TIMEOUT))?.retry_unknown_writes(true))
    }

    /// Returns the first endpoint that answers, for calls that must all go to the same node.
    ///
    /// # Errors
    /// No node answers, or the certificates or the token cannot be used.
    pub async fn one_node(&self) -> Result<String, Failure> {
        first_answering(&self.client()?, &self.global.endpoints).await
    }

    /// Returns the node for a command that concerns one node, and its number: the first endpoint that answers. Later
    /// calls, and [`Self::long_request`], use the same node.
    ///
    /// # Errors
    /// No node answers, or the certificates or the token cannot be used.
    #[inline(never)]
    pub fn chosen_node(&mut self) -> LocalBoxFuture<'_, Result<(u64, Admin), Failure>> {
        Box::pin(async move {
            let client = self.client()?;
            let (id, address) = match self.node.take() {
                Some(chosen) => chosen,
                None => {
                    // Later endpoints begin later, and then all wait for their node.
                    let ask = |(turn, endpoint): (u32, &String)| {
                        let (node, endpoint) = (client.admin().on(endpoint), endpoint.clone());
                        Box::pin(async move {
                            tokio::time::sleep(TURN * turn).await;
                            Ok::<_, Error>((node.cluster_health().await?.node_id, endpoint))
                        })
                    };
                    futures::future::select_ok((0..).zip(&self.global.endpoints).map(ask)).await?.0
                }
            };
            let node = client.admin().on(&address);
            self.node = Some((id, address));
            Ok((id, node))
        })
    }

    /// Makes a request that may take hours. The inner result is that of the request, or an error if no node answers
    /// short requests meanwhile.
    ///
    /// # Errors
    /// The certificates or the token cannot be used.
    pub async fn long_request<T>(
        &self,
        request: impl AsyncFnOnce(Admin) -> Result<T, Error>,
    ) -> Result<Result<T, Error>, Failure> {
        self.long_request_to(None, request).await
    }

    /// Like [`Self::long_request`], but with `group`, also a request about keys concerns only this group.
    ///
    /// # Errors
    /// The certificates or the token cannot be used, or there is no such group.
    pub async fn long_request_to<T>(
        &self,
        group: Option<GroupId>,
        request: impl AsyncFnOnce(Admin) -> Result<T, Error>,
    ) -> Result<Result<T, Error>, Failure> {
        let (short, long) = self.short_and_long(group).await?;
        Ok(match select(pin!(request(long)), wait_for_outage(short)).await {
            Either::Left((done, _)) => done,
            Either::Right((error, _)) => Err(error),
        })
    }

    /// Returns the calls to the chosen node with the usual deadline, and with [`LONG_TIMEOUT`].
    #[inline(never)]
    fn short_and_long(&self, group: Option<GroupId>) -> LocalBoxFuture<'_, Result<(Admin, Admin), Failure>> {
        Box::pin(async move {
            let mut short = self.client()?;
            let mut long = build(self.builder(Some(LONG_TIMEOUT))?)?;
            if let Some(group) = group {
                (short, long) = (short.of_group(group).await?, long.of_group(group).await?);
            }
            let admin = |client: &Client| {
                self.node.iter().fold(client.admin(), |admin, (_, address)| admin.on(address))
            };
            Ok((admin(&short), admin(&long)))
        })
    }

    /// Asks the nodes for the state of the cluster. A node that is cut off from the other nodes has an outdated state.
    /// So this returns an answer that `is_current` accepts, or else the first answer.
    ///
    /// # Errors
    /// The first request fails.
    pub async fn ask_each<T>(
        &self,
        client: &Client,
        ask: impl AsyncFn(Admin) -> Result<T, Error>,
        is_current: impl Fn(&T) -> bool,
    ) -> Result<T, Error> {
        let until = Instant::now() + self.global.timeout.unwrap_or(TIMEOUT);
        let first = ask(client.admin()).await?;
        let time_left = until.saturating_duration_since(Instant::now()).min(QUICK_TIMEOUT);
        if is_current(&first) || self.global.endpoints.len() == 1 || time_left.is_zero() {
            return Ok(first);
        }
        let client = client.with_deadline(time_left);
        let others = self.global.endpoints.iter().map(|endpoint| ask(client.admin().on(endpoint)));
        let mut others: FuturesUnordered<_> = others.collect();
        while let Some(answer) = others.next().await {
            if let Ok(other) = answer
                && is_current(&other)
            {
                return Ok(other);
            }
        }
        Ok(first)
    }
}

/// Makes short requests until one fails, and returns its error.
#[inline(never)]
fn wait_for_outage(node: Admin) -> LocalBoxFuture<'static, Error> {
    Box::pin(async move {
        loop {
            if let Err(error) = node.cluster_status().await {
                return error;
            }
            tokio::time::sleep(SHORT_REQUEST_INTERVAL).await;
        }
    })
}

/// Returns the first of these nodes that answers.
///
/// # Errors
/// No node answers.
#[inline(never)]
pub fn first_answering<'a>(
    client: &'a Client,
    endpoints: &'a [String],
) -> LocalBoxFuture<'a, Result<String, Failure>> {
    Box::pin(async move {
        let quick = client.with_deadline(QUICK_TIMEOUT);
        for endpoint in endpoints {
            if quick.admin().on(endpoint).members().await.is_ok() {
                return Ok(endpoint.clone());
            }
        }
        // No node has answered quickly. Wait longer for the first endpoint.
        let first = endpoints.first().cloned().unwrap_or_default();
        client.admin().on(&first).members().await?;
        Ok(first)
    })
}

/// Prepares a client. `timeout` applies unless the user has set one; `None`: the default of the client.
///
/// # Errors
/// The file with the token, or a file for TLS, cannot be used.
fn builder(global: &Global, timeout: Option<Duration>) -> Result<Builder, Failure> {
    let timeout = global.timeout.or(timeout);
    // A command can create several clients, but needs only one message.
    static ANNOUNCED: Once = Once::new();
    ANNOUNCED.call_once(|| {
        tokio::spawn(announce_wait(global.clone(), timeout.unwrap_or(TIMEOUT)));
    });
    let tls_files = [&global.tls_ca, &global.tls_cert, &global.tls_key];
    let advice = kv_vfs::denial::advice_to_read_all(tls_files.into_iter().flatten());
    if global.tls_ca.is_some() && !advice.is_empty() {
        return Err(Failure::new(Exit::Usage, format!("cannot read a file for TLS{advice}")));
    }
    let mut builder = nodes(global)?;
    if let Some(timeout) = timeout {
        builder = builder.deadline(timeout);
    }
    Ok(builder)
}

fn token_text(global: &Global) -> Result<Option<String>, Failure> {
    // Read only once: the file may be a pipe.
    static TOKEN: OnceLock<Result<String, String>> = OnceLock::new();
    // An empty variable `KVADMIN_TOKEN_FILE` means that there is no file.
    let file = global
        .token_file
        .clone()
        .or_else(|| node_token::find(&global.endpoints))
        .filter(|file| !file.as_os_str().is_empty());
    let token = file.map(|file| TOKEN.get_or_init(|| read_token(&file)).clone());
    token.transpose().map_err(|why| Failure::new(Exit::Usage, why))
}

/// Creates the client. Sends no request, so every error comes from the command line.
fn build(builder: Builder) -> Result<Client, Failure> {
    builder.build().map_err(|error| match error {
        Error::Invalid(why) => Failure::new(Exit::Usage, why),
        error => error.into(),
    })
}

/// Reads a token. Prints a warning if other users can read the file.
fn read_token(file: &Path) -> Result<String, String> {
    let name = file.display();
    let text = kv_client::token_in_file(file, local::open_input(Some(file)))?;
    if local::others_can_read(file) && local::can_change_mode(file) {
        message(&format!("other users can read the token in {name}: run chmod 600 {name}"));
    }
    Ok(text)
}

/// Sets the endpoints, the certificates and the token. A node logs each request without a token as a refusal.
fn nodes(global: &Global) -> Result<Builder, Failure> {
    // All clients share the certificates: a file may be a pipe, which can be read only once.
    static TLS: OnceLock<Option<Tls>> = OnceLock::new();
    let builder = Client::builder().endpoints(global.endpoints.clone());
    let builder = match TLS.get_or_init(|| certificates(global)) {
        Some(tls) => builder.tls(tls.clone()),
        None => builder,
    };
    Ok(token_text(global)?.into_iter().fold(builder, Builder::token))
}

fn certificates(global: &Global) -> Option<Tls> {
    let tls = Tls::ca_file(global.tls_ca.as_ref()?);
    Some(match (&global.tls_cert, &global.tls_key) {
        (Some(certificate), Some(key)) => tls.certificate_files(certificate, key),
        _ => tls,
    })
}

/// Prints a message each time the nodes stop answering, so that the user knows what a long command waits for.
/// Never returns: run it beside a command that uses [`Context::patient_client`].
#[inline(never)]
pub fn announce_outages(global: Global) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut did_answer = true;
        loop {
            tokio::time::sleep(OUTAGE_CHECK).await;
            let answers = any_answers(&global, QUICK_TIMEOUT).await;
            if did_answer && !answers {
                say_waiting(&global, global.timeout.unwrap_or(PATIENT_TIMEOUT));
            }
            did_answer = answers;
        }
    })
}

/// Prints a message if no node can be reached for [`ANNOUNCED_AFTER`], because the address may be wrong.
#[inline(never)]
fn announce_wait(global: Global, timeout: Duration) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        tokio::time::sleep(ANNOUNCED_AFTER).await;
        if timeout < 2 * ANNOUNCED_AFTER {
            // The command soon fails with an error that says the same.
            return;
        }
        if !any_answers(&global, ANNOUNCED_AFTER / 2).await {
            say_waiting(&global, timeout);
        }
    })
}

/// Returns false if no new connection to a node can be opened in this time.
async fn any_answers(global: &Global, deadline: Duration) -> bool {
    // If the options are invalid, the command itself reports that.
    let Ok(Ok(probe)) = nodes(global).map(|builder| builder.deadline(deadline).build()) else { return true };
    !probe.limits().await.is_err_and(|error| error.is_unreachable())
}

fn say_waiting(global: &Global, timeout: Duration) {
    let (endpoints, seconds) = (global.endpoints.join(", "), timeout.as_secs());
    message(&format!("no node answers at {endpoints} yet; waiting for up to {seconds} s (--timeout)"));
}
