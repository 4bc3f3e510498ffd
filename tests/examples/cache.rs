//! Settings that a program reads from its own memory.

use kv_client::recipes::PrefixCache;
use kv_client::{Client, Error};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::connect(std::env::args().nth(1).unwrap_or("127.0.0.1:7400".into())).await?;
    client.put("settings/colour", "red").await?;
    let settings = PrefixCache::open(&client, "settings/").await?;
    println!("colour: {:?}", settings.get("settings/colour").await?);

    let revision = client.put("settings/colour", "blue").await?;
    settings.wait_for(revision).await?; // only needed to see an own write at once
    println!("colour: {:?}", settings.get("settings/colour").await?);
    Ok(())
}
