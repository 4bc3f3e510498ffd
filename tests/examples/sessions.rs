//! Sessions of a web service, which end after half an hour without a request.

use std::time::Duration;

use kv_client::{Client, Error};

const IDLE: Duration = Duration::from_secs(1_800);

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::connect(std::env::args().nth(1).unwrap_or("127.0.0.1:7400".into())).await?;
    let key = format!("sessions/{:032x}", rand::random::<u128>());
    client.put_with_ttl(&key, "ann", IDLE).await?;

    // Each request extends the session.
    if client.touch(&key, IDLE).await?.is_none() {
        println!("please log in again");
    }

    // A change keeps the time to live. If the session has just ended, the transaction does not bring it back.
    let add_to_cart = async |t: kv_client::Transaction| {
        if let Some(session) = t.get(&key).await? {
            t.put_with_ttl(&key, [&session.bytes[..], b", 1 book"].concat(), kv_client::Ttl::Keep);
        }
        Ok(())
    };
    client.transaction(add_to_cart).await?;
    if let Some(session) = client.get(&key).await? {
        println!("{}; expires: {}", session.bytes.escape_ascii(), session.expires_at.is_some());
    }
    client.delete(key).await.map(drop)
}
