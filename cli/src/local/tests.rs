use std::ffi::OsString;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use super::*;

fn names(directory: &Path) -> Vec<OsString> {
    let mut names: Vec<_> = list(directory).expect("list").into_iter().map(|(name, _)| name).collect();
    names.sort();
    names
}

#[test]
fn a_file_appears_whole_or_not_at_all() {
    let dir = tempfile::tempdir().expect("directory");
    let target = dir.path().join("f");
    for make in
        [|path: &Path| AtomicFile::following_links(path), |path: &Path| AtomicFile::at(path.to_owned())]
    {
        fs::write(&target, b"before").expect("write");
        let sink = make(&target).expect("sink");
        sink.write(b"half", 0).expect("write");
        drop(sink);
        assert_eq!(fs::read(&target).expect("read"), b"before");
        assert_eq!(names(dir.path()), ["f"]);

        let sink = make(&target).expect("sink");
        sink.write(b"lost and longer", 0).expect("write");
        sink.clear().expect("clear");
        sink.write(b"ter", 2).expect("write");
        sink.write(b"af", 0).expect("write");
        sink.sync().expect("sync");
        assert_eq!(fs::read(&target).expect("read"), b"before");
        sink.commit().expect("commit");
        assert_eq!(fs::read(&target).expect("read"), b"after");
        assert_eq!(names(dir.path()), ["f"]);
    }
}

/// Catches: a private key that other users can read, or one that replaces the key in use.
#[test]
fn new_files_have_their_permissions_and_replace_nothing() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().expect("directory");
    let file = |name: &str| NewFile { path: dir.path().join(name), text: name.into(), mode: 0o600 };
    create_all(&[file("a"), file("b")]).expect("created");
    let mode = fs::metadata(dir.path().join("a")).expect("metadata").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    fs::write(dir.path().join("b"), b"in use").expect("write");
    let error = create_all(&[file("c"), file("b"), file("d")]).expect_err("exists");
    assert!(error.kind() == ErrorKind::AlreadyExists && error.to_string().contains("/b: "), "{error}");
    assert_eq!(names(dir.path()), ["a", "b"]);
    assert_eq!(fs::read(dir.path().join("b")).expect("read"), b"in use");
}

/// Catches: a token that replaces another one, or that other users can read.
#[test]
fn a_secret_file_is_new_and_private_or_absent() {
    let dir = tempfile::tempdir().expect("directory");
    let path = dir.path().join("token");
    drop(SecretFile::create(&path).expect("created"));
    assert!(names(dir.path()).is_empty());
    SecretFile::create(&path).expect("created").write("secret").expect("written");
    let error = SecretFile::create(&path).err().expect("refused");
    assert_eq!(error.kind(), ErrorKind::AlreadyExists);
    assert_eq!(fs::read(&path).expect("read"), b"secret");
    assert_eq!(fs::metadata(&path).expect("metadata").mode() & 0o777, 0o600);
}

/// Catches: a running `backup prune` that is taken for a killed one, so that its lease is deleted.
#[test]
fn only_a_process_of_this_machine_is_known_to_have_ended() {
    let mut child = std::process::Command::new("true").spawn().expect("started");
    child.wait().expect("ended");
    let ended = describe_process(child.id()).expect("text");
    assert!(has_ended(&ended));
    let elsewhere = format!("x{ended}");
    let running = describe_process(std::process::id()).expect("text");
    for text in [&*running, &*elsewhere, "", "1", &*ended.replace(' ', "  ")] {
        assert!(!has_ended(text), "{text}");
    }
}

#[test]
fn a_device_is_not_replaced_by_a_file() {
    let error = AtomicFile::following_links(Path::new("/dev/null")).err().expect("refused");
    assert!(error.to_string().contains("not a regular file"), "{error}");
}

#[test]
fn a_file_that_changes_is_noticed() {
    let dir = tempfile::tempdir().expect("directory");
    let path = dir.path().join("f");
    fs::write(&path, b"12345").expect("write");
    let source = Source::open(&path).expect("open");
    assert_eq!(source.read(1, 3).expect("read"), b"234");
    source.check_unchanged().expect("unchanged");
    fs::write(&path, b"123456").expect("write");
    assert!(source.check_unchanged().is_err());
    fs::write(&path, b"1").expect("write");
    assert!(source.read(0, 5).expect_err("shorter").to_string().contains("changed"));
}

#[test]
fn links_are_not_followed() {
    let dir = tempfile::tempdir().expect("directory");
    let (root, outside) = (dir.path().join("root"), dir.path().join("outside"));
    fs::create_dir(&root).expect("root");
    fs::create_dir(&outside).expect("outside");
    fs::write(outside.join("f"), b"x").expect("write");
    std::os::unix::fs::symlink(&outside, root.join("link")).expect("link");
    std::os::unix::fs::symlink(outside.join("f"), root.join("file")).expect("link");
    assert!(Source::open(&root.join("file")).is_err());
    assert!(make_directories(&root, Path::new("link/deeper")).is_err());
    make_directories(&root, Path::new("a/b")).expect("made");
    make_directories(&root, Path::new("a/b/c")).expect("made");
    assert_eq!(names(&outside), ["f"]);
    assert!(is_directory(&root.join("a/b/c")).expect("there"));
}

#[test]
fn a_data_directory_is_recognised() {
    let dir = tempfile::tempdir().expect("directory");
    let target = dir.path().join("new/target");
    assert_eq!(prepare_target(&target).expect("made"), TargetDirectory::Empty);
    fs::write(target.join("CURRENT"), b"").expect("write");
    assert_eq!(prepare_target(&target).expect("read"), TargetDirectory::Filled);
    fs::write(target.join("LOCK"), b"").expect("write");
    assert_eq!(prepare_target(&target).expect("read"), TargetDirectory::DataDirectory);
    assert!(prepare_target(&target.join("LOCK")).is_err());
    sync_file_system(&target).expect("sync");
}

#[test]
fn a_file_longer_than_the_limit_is_not_returned() {
    let dir = tempfile::tempdir().expect("directory");
    let path = dir.path().join("f");
    fs::write(&path, b"12345").expect("write");
    assert_eq!(read_up_to(&path, 5).expect("read"), Some(b"12345".to_vec()));
    assert_eq!(read_up_to(&path, 4).expect("read"), None);
}
