//! Example of the client library. `docs/client.md` shows all of it, and `README.md` some parts.

use std::time::Duration;

use futures::TryStreamExt as _;
use kv_client::{Batch, CasOutcome, Client, Error, Expect, Scan};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let node = std::env::args().nth(1).unwrap_or("127.0.0.1:7400".into());
    let client = Client::builder().endpoints([node]).build()?;

    // Durable once it returns. Keys and values are bytes.
    let revision = client.put("photos/cat.jpg", vec![0xff; 2_000_000]).await?;
    if let Some(value) = client.get("photos/cat.jpg").await? {
        println!("{} bytes at revision {}", value.bytes.len(), value.revision);
    }
    if let Some(part) = client.get_range("photos/cat.jpg", 1_000_000, 16).await? {
        println!("bytes 1000000 to 1000016: {}", part.bytes.len());
    }

    // A batch is atomic. compare_and_set writes only if the key still has this revision.
    client.commit(Batch::new().put("albums/cats", "1 photo").delete("albums/dogs")).await?;
    match client.compare_and_set("photos/cat.jpg", Expect::Revision(revision), "smaller").await? {
        CasOutcome::Done { revision } => println!("replaced at revision {revision}"),
        CasOutcome::Conflict { current } => println!("the key has changed: {current:?}"),
    }

    // Expires after an hour.
    client.put_with_ttl("sessions/7", "ann", Duration::from_secs(3600)).await?;

    // Keys in order, from one snapshot, read page by page.
    let mut items = client.scan(Scan::prefix("photos/").keys_only());
    while let Some(item) = items.try_next().await? {
        println!("{} has {} bytes", String::from_utf8_lossy(&item.key), item.value_bytes);
    }

    // The error of a failed write says whether the write may have taken effect.
    if let Err(error) = client.delete("photos/cat.jpg").await {
        println!("{error}; may have happened: {}", error.may_have_happened());
    }
    Ok(())
}
