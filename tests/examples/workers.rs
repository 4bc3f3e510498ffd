//! A worker that waits for jobs. The result of each job is stored once.

use std::time::Duration;

use kv_client::recipes::WorkQueue;
use kv_client::{Batch, Client, Error};

async fn work(queue: &WorkQueue, jobs: usize) -> Result<(), Error> {
    for _ in 0..jobs {
        let job = queue.take(Duration::from_secs(30)).await?;
        let results = Batch::new().put([b"results/", &job.content[..]].concat(), "done");
        println!("finishing {:?}", job.content);
        job.finish(results).await?;
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::connect(std::env::args().nth(1).unwrap_or("127.0.0.1:7400".into())).await?;
    let queue = WorkQueue::new(&client, "thumbnails/");
    tokio::try_join!(work(&queue, 2), queue.push("cat.jpg"), queue.push("dog.jpg"))?;
    Ok(())
}
