//! Multipart uploads whose parts are damaged.

use std::path::Path;

use futures::{TryStreamExt as _, stream};
use kv_api::multipart::{PiecePlace, RECEIPT};
use kv_api::once::{AtomicWrite, KeyChange};
use kv_api::uploads::UploadTicket;
use kv_client::{Attributes, Batch, Bytes, Cause, Client, Multipart, Scan, Ttl};
use kv_tests::{Launch, NO_NODE, files, kvadmin};

use super::node_with_bucket;
use kv_tests::noise;
use kv_tests::s3::S3Client;
use kv_tests::s3::{begin, complete};

/// Flips a bit in the newest copy of these bytes.
fn damage(dir: &Path, bytes: &[u8]) {
    let find = |segment| {
        let offset = files::read(segment).windows(32).rposition(|found| *found == bytes[..32])?;
        Some((segment, offset))
    };
    let segments = files::segments(dir);
    let (segment, offset) = segments.iter().rev().map(|path| path.as_path()).find_map(find).unwrap();
    files::flip_bit(segment, offset as u64);
}

/// Writes the receipt of a part again as older gateways do: without its length.
async fn remove_length(client: &Client, upload: &Multipart, part: u16) {
    let receipt = upload.receipts(part..=part).await.unwrap().parts.remove(0).receipt.unwrap();
    let digests = Attributes::decode(&receipt.attributes).unwrap().digests().clone();
    let number = PiecePlace { part, attempt: 0, index: RECEIPT }.number();
    let put = KeyChange::PutPart { ticket: upload.ticket().clone(), number, value: Bytes::new() };
    let batch = Batch::from_write(AtomicWrite { conditions: Vec::new(), changes: vec![put] });
    client.commit(batch.described(Attributes::new().with_digests(digests).encode())).await.unwrap();
}

/// Catches: an object with a hole, and the ETag of the whole; a whole part of an older gateway that counts as damaged.
#[tokio::test(flavor = "multi_thread")]
async fn part_that_a_repair_has_cut_must_be_sent_again() {
    const PIECE: usize = 4 << 10;
    let dir = tempfile::tempdir().unwrap();
    let (data, repaired) = (dir.path().join("data"), dir.path().join("repaired"));
    let launch = |dir: &Path| Launch::new(dir).setting("limits.value_bytes_max", PIECE);
    let (node, s3) = node_with_bucket(launch(&data)).await;
    let (client, upload) = (node.client(), begin(&s3, "/shop/a").await);
    let content = |number: u16| noise(number.into(), 3 * PIECE);
    let send = async |s3: &S3Client, number: u16| {
        s3.send(&format!("PUT {upload}&partNumber={number}"), &[], content(number)).await.ok().etag()
    };
    let mut etags = Vec::new();
    for number in 1..=5 {
        etags.push(send(&s3, number).await);
    }
    s3.send("PUT /shop/source", &[], content(6)).await.ok();
    let copied =
        s3.send(&format!("PUT {upload}&partNumber=6"), &[("x-amz-copy-source", "/shop/source")], "").await;
    etags.push(copied.ok().fields("ETag")[0].into());
    let open = Multipart::list(&client, Scan::all()).try_collect::<Vec<_>>().await.unwrap().remove(0);
    let multipart = Multipart::new(&client, UploadTicket { name: open.upload.name, token: open.token });
    for number in [4, 5] {
        remove_length(&client, &multipart, number).await;
    }
    let native = client.upload("native", stream::iter([Ok::<_, &str>(content(7).into())])).await.unwrap();
    node.terminate().expect_code(0);
    // Parts 3 and 4 stay whole.
    for (number, piece) in [(1, 2), (2, 1), (5, 2), (6, 2), (7, 2)] {
        damage(&data, &content(number)[piece * PIECE + 500..]);
    }
    kvadmin(NO_NODE, ["repair", data.to_str().unwrap(), "--into", repaired.to_str().unwrap()]).expect_code(6);

    let node = launch(&repaired).start();
    let s3 = S3Client::new(&node.listen);
    for number in [1, 2, 5, 6] {
        complete(&s3, &upload, &[(number, &etags[usize::from(number) - 1])]).await.fails(400, "InvalidPart");
    }
    assert_eq!(s3.ask(&format!("GET {upload}")).await.ok().fields("PartNumber"), ["3", "4"]);
    let joined = node.client().commit(Batch::new().put_upload(native, Ttl::Never)).await;
    assert_eq!(joined.unwrap_err().cause(), Some(Cause::UploadEnded));
    let etag = send(&s3, 1).await;
    complete(&s3, &upload, &[(1, &etag)]).await.ok();
    assert!(s3.ask("GET /shop/a").await.ok().body == content(1));
}
