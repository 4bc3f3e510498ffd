//! A queue of jobs with several workers. The result of each job is stored once.

use kv_client::{Client, Error, Scan, Transaction};

/// Does the oldest job. Returns false if there is none. If the worker dies, the job stays in the queue.
async fn do_job(t: Transaction) -> Result<bool, Error> {
    let Some(job) = t.scan(Scan::prefix("jobs/").limit(1)).await?.pop() else { return Ok(false) };
    t.put([b"results/", &job.key[..]].concat(), job.value.unwrap_or_default().to_ascii_uppercase());
    t.delete(job.key);
    Ok(true)
}

async fn work(client: &Client) -> Result<u64, Error> {
    let mut done = 0;
    while client.transaction(do_job).await? {
        done += 1;
    }
    Ok(done)
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::connect(std::env::args().nth(1).unwrap_or("127.0.0.1:7400".into())).await?;
    for text in ["resize", "crop", "sharpen", "publish"] {
        let number = client.add("last-job", 1).await?;
        client.put(format!("jobs/{number:020}"), text).await?;
    }
    let done = futures::future::try_join_all((0..3).map(|_| work(&client))).await?;
    println!("{} jobs done", done.into_iter().sum::<u64>());
    Ok(())
}
