//! The clock of the store, which dates versions. That of this machine may differ.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kv_client::Client;

use crate::exit::Failure;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const POLLS_MAX: u32 = 300;

/// Returns the present second since 1970, once it has ended. Write times are whole seconds, so it separates all earlier
/// writes from all later ones.
///
/// # Errors
/// No node answers.
pub async fn finish_second(client: &Client) -> Result<u64, Failure> {
    let now_ms = present_ms(client).await?;
    tokio::time::sleep(Duration::from_millis(1000 - now_ms % 1000)).await;
    Ok(now_ms / 1000)
}

/// Returns the present time in milliseconds since 1970.
///
/// A node repeats its overview for some seconds. So its time counts only if this machine confirms it, or once it changes.
///
/// # Errors
/// No node answers.
pub async fn present_ms(client: &Client) -> Result<u64, Failure> {
    let asked = SystemTime::now();
    let first = overview_ms(client).await?;
    let own_ms = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    if (own_ms(asked)..=own_ms(SystemTime::now())).contains(&first.into()) {
        return Ok(first);
    }
    for _ in 0..POLLS_MAX {
        tokio::time::sleep(POLL_INTERVAL).await;
        let later = overview_ms(client).await?;
        if later != first {
            return Ok(later);
        }
    }
    Err(Failure::error(
        "cannot read the time of the node, because its status does not change: see `kvadmin cluster health`",
    ))
}

async fn overview_ms(client: &Client) -> Result<u64, Failure> {
    let recount = false;
    Ok(client.admin().read_overview(recount).await?.at_ms)
}
