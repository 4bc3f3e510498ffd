//! Stores an upload of any length, and serves it in whole or in part.

use futures::{TryStreamExt as _, stream};
use kv_client::{Bytes, Client, Error, Scan};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::connect(std::env::args().nth(1).unwrap_or("127.0.0.1:7400".into())).await?;
    // The body of a request arrives in pieces. Readers see the image when it is complete.
    let body = stream::iter((0..30).map(|piece| Ok::<_, std::io::Error>(Bytes::from(vec![piece; 100_000]))));
    client.put_stream("images/cat.jpg", body).await?;

    // For a request with the header `Range: bytes=200000-200003`.
    if let Some(part) = client.get_range("images/cat.jpg", 200_000, 4).await? {
        println!("{:?} of {} bytes", &part.bytes[..], part.value_bytes);
    }

    let gallery: Vec<_> = client.list(Scan::prefix("images/").keys_only()).try_collect().await?;
    for image in gallery {
        println!("{}: {} bytes", image.key.escape_ascii(), image.value_bytes);
    }
    Ok(())
}
