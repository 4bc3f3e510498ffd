//! Requests to a directory, and to a server on 127.0.0.1 that gives one answer to everything.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use kv_vfs::{
    IoMode, OBJECT_PART_BYTES, ObjectEntry, ObjectError, ObjectErrorKind, Objects as _, Patience, RealVfs,
    Vfs as _, Yielder,
};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, utimensat};
use tokio::time::Instant;

use crate::upload::USER_AGENT;
use crate::{BlockingObjects, InvalidStorage, ObjectStorage};

fn in_directory(path: &std::path::Path) -> BlockingObjects {
    BlockingObjects::open(&path.to_str().unwrap().parse().unwrap()).unwrap()
}

/// Returns a listener that accepts nothing yet, and the storage at its address.
fn server() -> (TcpListener, ObjectStorage) {
    server_with(&[])
}

/// The same, with further variables, which replace the usual ones.
fn server_with(further: &[(&str, &str)]) -> (TcpListener, ObjectStorage) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let storage = open(&listener, further).unwrap();
    (listener, storage)
}

fn open(listener: &TcpListener, further: &[(&str, &str)]) -> Result<ObjectStorage, InvalidStorage> {
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let variables = [
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_ENDPOINT", &endpoint),
        // No proxy of the environment is used.
        ("AWS_PROXY_URL", &endpoint),
    ];
    let variables: Vec<_> =
        variables.iter().chain(further).map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    ObjectStorage::open_with(&"s3://bucket/path".parse().unwrap(), &variables)
}

/// Returns storage that answers one request with this status and error code.
fn answering(status: &'static str, code: &'static str) -> BlockingObjects {
    let (listener, storage) = server();
    std::thread::spawn(move || {
        let (mut connection, head) = accept(&listener);
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        connection.read_exact(&mut vec![0; length.unwrap_or(0)]).unwrap();
        let mut connection = connection.into_inner();
        let body = format!("<Error><Code>{code}</Code></Error>");
        write!(connection, "HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    });
    BlockingObjects::new(storage).unwrap()
}

/// Accepts a request, and reads its head. Returns the header lines in lower case.
fn accept(listener: &TcpListener) -> (BufReader<TcpStream>, Vec<String>) {
    // This option of the socket limits `accept`, too.
    let socket = TcpStream::from(OwnedFd::from(listener.try_clone().unwrap()));
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let mut connection = BufReader::new(listener.accept().unwrap().0);
    let lines = connection.by_ref().lines().map(|line| line.unwrap().to_ascii_lowercase());
    let head = lines.take_while(|line| !line.is_empty()).collect();
    (connection, head)
}

/// Accepts the upload of `contents`, and answers that it is stored. Returns true if it came in short writes.
fn receive(listener: &TcpListener, contents: &[u8]) -> bool {
    let (mut connection, head) = accept(listener);
    assert!(head.contains(&format!("content-length: {}", contents.len())), "{head:?}");
    let mut body = vec![0; contents.len()];
    connection.read_exact(&mut body).unwrap();
    assert!(body == contents);
    write!(connection.get_ref(), "HTTP/1.1 200 OK\r\nETag: a\r\nContent-Length: 0\r\n\r\n").unwrap();
    head.contains(&format!("user-agent: {USER_AGENT}"))
}

/// Begins a put of `length` bytes. Returns them, and the thread that waits for the result.
fn begin_put(storage: ObjectStorage, length: usize) -> (Vec<u8>, JoinHandle<Result<(), ObjectError>>) {
    let contents: Vec<_> = (0..length).map(|at| (at % 251) as u8).collect();
    (contents.clone(), std::thread::spawn(move || BlockingObjects::new(storage).unwrap().put("a", &contents)))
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

/// Catches: all objects that count as lost because of a wrong bucket or a proxy; expired credentials that count as an outage.
#[test]
fn answers_of_a_server_have_their_kinds() {
    for (status, code, kind) in [
        ("404 Not Found", "NoSuchKey", ObjectErrorKind::NotFound),
        ("404 Not Found", "BlobNotFound", ObjectErrorKind::NotFound),
        ("404 Not Found", "no route to this host", ObjectErrorKind::Unreachable),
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

/// Catches: a deletion that counts as done, or a folder that counts as empty, although no object store has answered.
#[test]
fn no_request_takes_a_missing_bucket_or_a_proxy_for_a_missing_object() {
    for (code, kind) in [("NoSuchBucket", ObjectErrorKind::Denied), ("", ObjectErrorKind::Unreachable)] {
        let objects = || answering("404 Not Found", code);
        for error in [
            objects().get("a", 0..1, Patience::Client).unwrap_err(),
            objects().put("a", b"").unwrap_err(),
            objects().upload("a").unwrap_err(),
            objects().copy("a", "b").unwrap_err(),
            objects().list("a").unwrap_err(),
            objects().delete("a").unwrap_err(),
        ] {
            assert_eq!(error.kind, kind, "{error}");
        }
    }
}

/// Catches: long writes to the socket; an option that long uploads ignore.
#[test]
fn long_uploads_come_in_short_writes_unless_an_option_needs_the_library() {
    let long = Yielder::BYTES + 1;
    for (length, variables, is_in_short_writes) in [
        (Yielder::BYTES, &[][..], false),
        (long, &[], true),
        (long, &[("AWS_ALLOW_HTTP", "On")], true),
        (OBJECT_PART_BYTES, &[("AWS_TIMEOUT", "2h"), ("AWS_CONNECT_TIMEOUT", "20 s")], true),
        (long, &[("AWS_ALLOW_INVALID_CERTIFICATES", "true")], false),
        (long, &[("AWS_USER_AGENT", "mine")], false),
    ] {
        let (listener, storage) = server_with(variables);
        let (contents, put) = begin_put(storage, length);
        assert_eq!(receive(&listener, &contents), is_in_short_writes, "{length} bytes, {variables:?}");
        put.join().unwrap().unwrap();
    }
}

#[test]
fn a_long_upload_finds_a_server_by_its_name() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let named = format!("http://localhost:{}", listener.local_addr().unwrap().port());
    let storage = open(&listener, &[("AWS_PROXY_URL", &named)]).unwrap();
    let (contents, put) = begin_put(storage, Yielder::BYTES + 1);
    assert!(receive(&listener, &contents));
    put.join().unwrap().unwrap();
}

#[test]
fn a_wrong_value_is_refused_with_the_name_of_its_variable() {
    let refused = open(&server().0, &[("AWS_TIMEOUT", "30")]).unwrap_err();
    assert!(refused.to_string().ends_with("as Duration; check AWS_TIMEOUT"), "{refused}");
}

/// Catches: a move that begins again because of one connection.
#[test]
fn a_long_upload_is_repeated_after_a_broken_connection_and_after_its_timeout() {
    let (listener, storage) = server();
    let (contents, put) = begin_put(storage, OBJECT_PART_BYTES);
    drop(accept(&listener));
    accept(&listener).0.read_exact(&mut vec![0; contents.len()]).unwrap();
    assert!(receive(&listener, &contents));
    put.join().unwrap().unwrap();

    let (listener, storage) = server_with(&[("AWS_TIMEOUT", "2s")]);
    let ((contents, put), began) = (begin_put(storage, Yielder::BYTES + 1), std::time::Instant::now());
    let _silent = accept(&listener);
    assert!(receive(&listener, &contents) && began.elapsed() < Duration::from_secs(25));
    put.join().unwrap().unwrap();
}

/// Catches: values that travel without TLS although that is not allowed.
#[test]
fn a_long_upload_needs_tls_unless_http_is_allowed() {
    for no in ["false", "off"] {
        let (listener, storage) = server_with(&[("AWS_ALLOW_HTTP", no), ("AWS_TIMEOUT", "1s")]);
        let refused = begin_put(storage, Yielder::BYTES + 1).1.join().unwrap().unwrap_err();
        assert!(refused.cause.contains("scheme is not allowed"), "{refused}");
        listener.set_nonblocking(true).unwrap();
        assert!(listener.accept().is_err());
    }
}

/// Catches: a request that waits for an hour for a server that hangs.
#[tokio::test(start_paused = true)]
async fn requests_to_a_silent_server_end() {
    async fn seconds<T>(request: impl Future<Output = Result<T, ObjectError>>) -> u64 {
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
    // Attempts that time out are no answers, although the library stops them in less than a minute.
    let (_silent, storage) = server_with(&[("AWS_TIMEOUT", "1s")]);
    let upload = storage.while_alive("a", std::future::pending::<object_store::Result<()>>());
    assert!(tokio::time::timeout(Duration::from_secs(91), upload).await.unwrap().is_err());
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
