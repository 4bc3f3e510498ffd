//! One program leads, and the others learn its address.

use std::time::Duration;

use futures::TryStreamExt as _;
use kv_client::recipes::Election;
use kv_client::{Client, Error};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::connect(std::env::args().nth(1).unwrap_or("127.0.0.1:7400".into())).await?;
    let election = Election::new(&client, "leaders/scheduler");
    let role = election.campaign("10.0.0.7:80", Duration::from_secs(10)).await?;

    // Any program can follow the election.
    let mut leaders = election.leaders();
    println!("leader: {:?}", leaders.try_next().await?.flatten());

    tokio::select! {
        () = tokio::time::sleep(Duration::from_millis(100)) => role.release().await?, // the work of a leader
        () = role.lost() => println!("another program may lead now"),
    }
    println!("leader: {:?}", leaders.try_next().await?.flatten());
    Ok(())
}
