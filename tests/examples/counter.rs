//! Counts visits. Each one counts once, also if a node fails meanwhile.

use kv_client::{Batch, Client, Error};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::connect(std::env::args().nth(1).unwrap_or("127.0.0.1:7400".into())).await?;
    let visits = futures::future::try_join_all((0..100).map(|_| client.add("visits/total", 1))).await?;
    println!("visit {} is the last one", visits.into_iter().max().unwrap_or(0));

    // Several counters change together.
    let (_, sums) =
        client.commit_with_sums(Batch::new().add("visits/total", 1).add("visits/home", 1)).await?;
    println!("total and home page: {sums:?}");
    Ok(())
}
