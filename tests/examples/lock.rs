//! Three tasks take turns with a lock.

use std::time::Duration;

use kv_client::recipes::Lock;
use kv_client::{Batch, Client, Error};

async fn build(client: &Client, name: &str) -> Result<(), Error> {
    let lock = Lock::acquire(client, "locks/report", Duration::from_secs(10)).await?;
    // Refused if this program has lost the lock, for instance because it was paused.
    lock.commit(Batch::new().put("report", format!("built by {name}"))).await?;
    println!("{name} has built the report with token {}", lock.token());
    lock.release().await
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::connect(std::env::args().nth(1).unwrap_or("127.0.0.1:7400".into())).await?;
    futures::future::try_join_all(["ann", "bob", "eve"].map(|name| build(&client, name))).await?;
    Ok(())
}
