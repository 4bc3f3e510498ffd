//! Requests to a directory, and to a server on 127.0.0.1 that gives one answer to everything.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use kv_vfs::{IoMode, ObjectEntry, ObjectErrorKind, Objects as _, Patience, RealVfs, Vfs as _};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, utimensat};
use tokio::time::Instant;

use crate::{BlockingObjects, ObjectStorage};

fn in_directory(path: &std::path::Path) -> BlockingObjects {
    BlockingObjects::open(&path.to_str().unwrap().parse().unwrap()).unwrap()
}

/// Returns a listener that accepts nothing yet, and the storage at its address.
fn server() -> (TcpListener, ObjectStorage) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let variables = [
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_ENDPOINT", &endpoint),
        // No proxy of the environment is used.
        ("AWS_PROXY_URL", &endpoint),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    (listener, ObjectStorage::open_with(&"s3://bucket/path".parse().unwrap(), &variables).unwrap())
}

/// Returns storage that answers one request with this status and error code.
fn answering(status: &'static str, code: &'static str) -> BlockingObjects {
    let (listener, storage) = server();
    std::thread::spawn(move || {
        let (mut connection, _) = listener.accept().unwrap();
        BufReader::new(&connection).lines().find(|line| line.as_ref().unwrap().is_empty());
        let body = format!("<Error><Code>{code}</Code></Error>");
        write!(connection, "HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    });
    BlockingObjects::new(storage).unwrap()
}

/// Catches: an object that is visible before its upload ends; an error for a range at the end of an object; files of a
/// killed upload that stay for ever.
#[test]
fn a_directory_stores_objects() {
    let dir = tempfile::tempdir().unwrap();
    let objects = in_directory(dir.path());
    let mut upload = objects.upload("home/a").unwrap();
    upload.write_part(b"0123456789".to_vec()).unwrap();
    assert_eq!(objects.size("home/a").unwrap_err().kind, ObjectErrorKind::NotFound);
    upload.finish().unwrap();
    let get = |range| objects.get("home/a", range, Patience::Client).unwrap();
    assert_eq!([get(2..4), get(8..20), get(10..20)], [&b"23"[..], b"89", b""]);
    objects.copy("home/a", "home/b").unwrap();
    objects.put("home/holds/empty", b"").unwrap();
    assert_eq!((objects.size("home/b"), objects.size("home/holds/empty")), (Ok(10), Ok(0)));
    let entry = |name: &str, bytes| ObjectEntry { name: name.into(), bytes };
    assert_eq!(
        objects.list("home").unwrap(),
        [entry("a", Some(10)), entry("b", Some(10)), entry("holds", None)]
    );
    assert_eq!(
        (objects.list("").unwrap(), objects.list("none").unwrap()),
        (vec![entry("home", None)], vec![])
    );
    RealVfs.create(&dir.path().join("home/killed#1"), IoMode::Buffered).unwrap();
    for name in ["home/killed", "home/a", "home/a", "home/b", "home/holds/empty"] {
        objects.delete(name).unwrap();
    }
    assert!(RealVfs.list(dir.path()).unwrap().is_empty());
}

/// Catches: a new home of a copied directory that `cold prune` takes for long unused.
#[test]
fn a_copy_in_a_directory_counts_as_written_now() {
    let dir = tempfile::tempdir().unwrap();
    let (objects, modified) =
        (in_directory(dir.path()), |name| RealVfs.modified_ms(&dir.path().join(name)).unwrap());
    objects.put("old/a", b"bytes").unwrap();
    let written = modified("old/a");
    let long_ago = Timespec { tv_sec: 1, tv_nsec: 0 };
    let times = Timestamps { last_access: long_ago, last_modification: long_ago };
    utimensat(CWD, dir.path().join("old/a"), &times, AtFlags::empty()).unwrap();
    objects.copy("old/a", "new/a").unwrap();
    assert!(written.is_some() && modified("new/a") >= written);
}

/// Catches: objects that count as lost, or are written to the wrong disk, while their disk is not mounted.
#[test]
fn a_missing_directory_is_no_missing_object() {
    let dir = tempfile::tempdir().unwrap();
    RealVfs.create(&dir.path().join("file"), IoMode::Buffered).unwrap();
    let [objects, in_file] = ["unmounted", "file"].map(|name| in_directory(&dir.path().join(name)));
    for objects in [&objects, &in_file] {
        for error in [
            objects.size("a").unwrap_err(),
            objects.list("").unwrap_err(),
            objects.put("a", b"").unwrap_err(),
        ] {
            assert_eq!(error.kind, ObjectErrorKind::Denied, "{error}");
        }
    }
    RealVfs.create_dir_all(&dir.path().join("unmounted")).unwrap();
    objects.put("a", b"").unwrap();
}

/// Catches: all objects that count as lost because of a wrong bucket; expired credentials that count as an outage.
#[test]
fn answers_of_a_server_have_their_kinds() {
    for (status, code, kind) in [
        ("404 Not Found", "NoSuchKey", ObjectErrorKind::NotFound),
        ("403 Forbidden", "InvalidObjectState", ObjectErrorKind::NotFound),
        ("404 Not Found", "NoSuchBucket", ObjectErrorKind::Denied),
        ("403 Forbidden", "SignatureDoesNotMatch", ObjectErrorKind::Denied),
        ("400 Bad Request", "ExpiredToken", ObjectErrorKind::Denied),
        ("400 Bad Request", "RequestTimeout", ObjectErrorKind::Unreachable),
    ] {
        let error = answering(status, code).size("a").unwrap_err();
        assert!(error.kind == kind && error.to_string().contains(code), "{error}");
    }
    assert_eq!(
        answering("403 Forbidden", "InvalidAccessKeyId").list("a").unwrap_err().kind,
        ObjectErrorKind::Denied
    );
    assert_eq!(answering("416 Range Not Satisfiable", "").get("a", 5..9, Patience::Client), Ok(Vec::new()));
}

/// Catches: a request that waits for an hour for a server that hangs.
#[tokio::test(start_paused = true)]
async fn requests_to_a_silent_server_end() {
    async fn seconds<T>(request: impl Future<Output = Result<T, kv_vfs::ObjectError>>) -> u64 {
        let began = Instant::now();
        assert_eq!(request.await.err().unwrap().kind, ObjectErrorKind::Unreachable);
        began.elapsed().as_secs()
    }
    let (_silent, storage) = server();
    assert!(seconds(storage.get_range("a", 0..1, Patience::Client)).await <= 10);
    assert!(seconds(storage.get("a")).await <= 60);
    assert!(seconds(storage.list("a")).await <= 60);
    assert_eq!(storage.while_alive("a", std::future::ready(Ok(5))).await.unwrap(), 5);
    assert!(seconds(storage.put("a", vec![0; 1 << 20].into())).await <= 90);
}

/// Catches: a stop of the node that waits for a store that hangs.
#[test]
fn an_interruption_ends_running_requests() {
    let (listener, storage) = server();
    let objects = Arc::new(BlockingObjects::new(storage).unwrap());
    let (reader, began) = (objects.clone(), std::time::Instant::now());
    let reading = std::thread::spawn(move || reader.size("a"));
    let _connection = listener.accept().unwrap();
    objects.interrupt();
    assert!(reading.join().unwrap().unwrap_err().cause.contains("interrupted"));
    assert!(began.elapsed() < Duration::from_secs(30));
}
