//! Readers that seek in a value.

use std::io::{Cursor, ErrorKind, SeekFrom};

use futures::TryStreamExt as _;
use kv_client::{Cause, Error};
use kv_simulator::simulate;
use kv_tests::{noise, wait};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncSeekExt as _};

const MIB: usize = 1 << 20;

async fn next(source: impl AsyncRead + Unpin, length: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    source.take(length).read_to_end(&mut bytes).await.unwrap();
    bytes
}

/// Catches: a reader that is at the wrong byte after a seek, leaves its range, or follows its key to a new value.
#[test]
fn reader_behaves_like_a_file_with_the_version_that_it_has_opened() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let mut random = SmallRng::seed_from_u64(kv_tests::seed());
        for bytes in [0, 1_000, 3 * MIB + 5] {
            let value = noise(1, bytes);
            client.put("key", value.clone()).await.unwrap();
            let range = bytes / 3..bytes - bytes / 5;
            let part =
                client.get_stream_range("key", range.start as u64..range.end as u64).await.unwrap().unwrap();
            let whole = client.get_reader("key").await.unwrap().unwrap();
            client.delete("key").await.unwrap();
            for (mut reader, content) in [(whole, &value[..]), (part.into_reader(), &value[range])] {
                let mut file = Cursor::new(content);
                for _ in 0..40 {
                    let length = 1 << random.random_range(0..22);
                    assert!(next(&mut reader, length).await == next(&mut file, length).await);
                    let offset = random.random_range(-1..=content.len() as i64 + 1);
                    let seeks = [
                        SeekFrom::Start(offset.unsigned_abs()),
                        SeekFrom::End(-offset),
                        SeekFrom::Current(offset % 200 - 100),
                    ];
                    let to = seeks[random.random_range(0..seeks.len())];
                    let kind = |error: std::io::Error| error.kind();
                    assert_eq!(
                        reader.seek(to).await.map_err(kind),
                        file.seek(to).await.map_err(kind),
                        "{to:?}"
                    );
                }
            }
        }
        assert!(client.get_reader("key").await.unwrap().is_none());
        wait().until(async || node.metric(1, "kvnode_downloads_open"), |open| *open == 0.0).await;
    });
}

/// Catches: a reader that repeats or skips the pieces that its stream has returned.
#[test]
fn reader_continues_where_its_stream_was() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let value = noise(1, 3 * MIB);
        client.put("key", value.clone()).await.unwrap();
        let mut stream = client.get_stream("key").await.unwrap().unwrap();
        let first = stream.try_next().await.unwrap().unwrap();
        let mut reader = stream.into_reader();
        assert_eq!(reader.stream_position().await.unwrap(), first.len() as u64);
        assert!(value[first.len()..].starts_with(reader.fill_buf().await.unwrap()));
        reader.rewind().await.unwrap();
        assert!(next(reader, u64::MAX).await == value);
    });
}

/// Catches: a lost version that looks like the end of the value.
#[test]
fn reader_repeats_its_error() {
    simulate(async |world| {
        let mut node = world.nodes(1).start().await;
        let client = node.client();
        client.put("key", noise(1, 3 * MIB)).await.unwrap();
        let mut reader = client.get_reader("key").await.unwrap().unwrap();
        client.put("key", "new").await.unwrap();
        node.kill(1);
        node.launch(1).await;
        for _ in 0..2 {
            let error = reader.read_to_end(&mut Vec::new()).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Other);
            assert_eq!(error.downcast::<Error>().unwrap().cause(), Some(Cause::Replaced));
        }
    });
}
