//! Tests on the file system of the directory for temporary files.

use super::*;
use crate::{AlignedBuf, without_waiting};

/// Catches: a disk with larger sectors, on which each direct write fails.
#[test]
fn blocks_are_aligned_if_their_size_is_a_multiple_of_the_alignment() {
    // The first argument is the alignment of memory, the second one that of offsets.
    assert!(is_aligned_by_block(4, 512) && is_aligned_by_block(4096, 4096));
    assert!(!is_aligned_by_block(4, 8192) && !is_aligned_by_block(8192, 512) && !is_aligned_by_block(0, 0));
}

/// Catches: a log that never writes zeroes ahead, because ext4 is not recognized.
#[test]
fn ext4_is_recognized() {
    const EXT4_MAGIC: u64 = 0xef53;
    let dir = tempfile::tempdir().unwrap();
    let is_ext4 = rustix::fs::statfs(dir.path()).unwrap().f_type as u64 == EXT4_MAGIC;
    assert_eq!(RealVfs.file_system(dir.path()) != FileSystem::Other, is_ext4);
    assert_eq!(RealVfs.file_system(Path::new("/proc")), FileSystem::Other);
}

#[test]
fn direct_writes_are_read_back_both_ways() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("f");
    let file = RealVfs.create(&path, IoMode::Direct).unwrap();
    let mut buf = AlignedBuf::new();
    buf.extend_from_slice(&[7; 5000]);
    buf.pad_to_block();
    file.write_at(&buf, 4096).unwrap();
    file.sync_data().unwrap();
    assert_eq!(file.len().unwrap(), 3 * 4096);
    let mut back = vec![1; 4096 + 5001];
    let plain = RealVfs.open_read(&path, IoMode::Buffered).unwrap();
    plain.read_exact_at(&mut back, 0).unwrap();
    assert!(back[..4096].iter().all(|b| *b == 0) && back[4096..9096].iter().all(|b| *b == 7));
    let mut back = AlignedBuf::new();
    back.resize(8 * 4096);
    let direct = RealVfs.open_read(&path, IoMode::Direct).unwrap();
    assert_eq!(direct.read_at(back.as_mut_slice(), 4096).unwrap(), 2 * 4096);
    assert_eq!(RealVfs.create(&path, IoMode::Direct).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
}

#[test]
fn direct_writes_are_vectored_and_aligned() {
    let dir = tempfile::tempdir().unwrap();
    let file = RealVfs.create(&dir.path().join("f"), IoMode::Direct).unwrap();
    let mut buf = AlignedBuf::new();
    buf.resize(2 * BLOCK);
    buf.as_mut_slice()[..BLOCK].fill(1);
    buf.as_mut_slice()[BLOCK..].fill(2);
    let slices = [IoSlice::new(&buf[BLOCK..]), IoSlice::new(&buf)];
    file.write_vectored_at(&slices, BLOCK as u64).unwrap();
    let mut back = AlignedBuf::new();
    back.resize(4 * BLOCK);
    file.read_exact_at(back.as_mut_slice(), 0).unwrap();
    assert_eq!(back.chunks(BLOCK).map(|block| block[BLOCK - 1]).collect::<Vec<_>>(), [0, 2, 1, 2]);
    if file.is_direct() {
        let refused = [
            file.write_at(&buf[..100], 0),
            file.write_at(&buf, 100),
            file.write_vectored_at(&[IoSlice::new(&buf[1..=BLOCK])], 0),
            file.read_exact_at(&mut back.as_mut_slice()[..100], 0),
        ];
        assert!(refused.into_iter().all(|done| done.unwrap_err().kind() == io::ErrorKind::InvalidInput));
    }
}

#[test]
fn long_reads_return_all_bytes() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("f");
    let bytes: Vec<u8> = (0..3 * PIECE_BYTES as u64 + 5).map(|n| ((n * n) >> 7) as u8).collect();
    fs::write(&path, &bytes).unwrap();
    let file = RealVfs.open_read(&path, IoMode::Buffered).unwrap();
    for (at, len) in
        [(0, LONG_READ_BYTES - 1), (1, LONG_READ_BYTES), (7, PIECE_BYTES + 1), (0, bytes.len() + 9)]
    {
        let mut buf = vec![0; len];
        let got = file.read_at(&mut buf, at as u64).unwrap();
        assert!(buf[..got] == bytes[at..(at + len).min(bytes.len())], "{len} bytes at {at}");
    }
}

/// Catches: an intact file that counts as damaged on Linux 5.9 and 5.10. There, a read that must not wait may
/// return 0 bytes before the end of the file, as other versions do at the end.
#[test]
fn only_a_read_that_may_wait_finds_the_end_of_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("f");
    fs::write(&path, b"12345").unwrap();
    let file = RealVfs.open_read(&path, IoMode::Buffered).unwrap();
    let read = |offset| file.read_at(&mut [0; 5], offset).map_err(|error| error.kind());
    for (offset, bytes) in [(0, 5), (3, 2), (5, 0)] {
        assert_eq!(read(offset), Ok(bytes));
        if bytes < 5 {
            assert_eq!(without_waiting(|| read(offset)), Err(ErrorKind::WouldBlock));
        }
    }
}

/// Catches: a log that fails on a file system that accepts `O_DIRECT`, but refuses the first write.
#[test]
fn file_whose_direct_write_is_refused_is_written_through_the_cache() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("f");
    let mut options = fs::OpenOptions::new();
    options.create_new(true).write(true).custom_flags(OFlags::DIRECT.bits().cast_signed());
    let Ok(file) = options.open(&path) else { return };
    let file = RealFile::new(file, &path, IoMode::Direct);
    // Most file systems refuse a direct write of this length.
    file.retry_without_direct(|| file.file.write_all_at(b"odd", 1)).unwrap();
    assert_eq!(fs::read(path).unwrap(), b"\0odd");
}

#[test]
fn files_that_refuse_direct_io_are_opened_without() {
    let file = RealVfs.open_read(Path::new("/proc/self/status"), IoMode::Direct).unwrap();
    assert!(!file.is_direct());
    assert!(file.read_at(&mut [0; 10], 3).unwrap() > 0);
}

#[test]
fn vectored_writes_pass_the_limit_of_slices() {
    let dir = tempfile::tempdir().unwrap();
    let file = RealVfs.create(&dir.path().join("f"), IoMode::Buffered).unwrap();
    let bytes: Vec<Vec<u8>> = (0..2500u32).map(|n| vec![n as u8; (n % 7) as usize]).collect();
    let slices: Vec<IoSlice<'_>> = bytes.iter().map(|b| IoSlice::new(b)).collect();
    file.write_vectored_at(&slices, 3).unwrap();
    let expected = [&[0; 3][..], &bytes.concat()].concat();
    let mut back = vec![0; expected.len()];
    file.read_exact_at(&mut back, 0).unwrap();
    assert_eq!(back, expected);
    assert_eq!(file.len().unwrap(), expected.len() as u64);
}

/// Catches: a directory that cannot be opened again, because another thread is starting a child process.
#[test]
fn a_lock_ends_although_its_descriptor_was_inherited() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("LOCK");
    let file = fs::File::create(&path).unwrap();
    let _inherited = file.try_clone().unwrap();
    drop(lock_file(file, &path, FlockOperation::NonBlockingLockExclusive, None).unwrap());
    RealVfs.lock(&path, "pid 2").unwrap();
}

#[test]
fn a_lock_names_its_holder_and_ends_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("LOCK");
    let lock = RealVfs.lock(&path, "pid 1, a test").unwrap();
    match RealVfs.lock(&path, "pid 2") {
        Err(LockError::Held { holder }) => assert_eq!(holder, "pid 1, a test"),
        other => panic!("{other:?}"),
    }
    assert!(matches!(RealVfs.lock_to_read(&path, "a reader"), Err(LockError::Held { .. })));
    drop(lock);
    RealVfs.lock(&path, "pid 2").unwrap();
    let absent = dir.path().join("absent");
    assert!(RealVfs.lock_to_read(&absent, "a reader").unwrap().is_none() && !absent.exists());
}

/// Catches: no preallocation, or a gap between two; space that counts as preallocated although a cut has freed it.
#[test]
fn space_is_preallocated_in_steps_and_again_after_a_cut() {
    let dir = tempfile::tempdir().unwrap();
    let file = RealVfs.create(&dir.path().join("a"), IoMode::Buffered).unwrap();
    let used = || RealVfs.list(dir.path()).unwrap()[0].disk_bytes;
    let probe = tempfile::tempfile().unwrap();
    if let Err(error) = rustix::fs::fallocate(&probe, FallocateFlags::KEEP_SIZE, 0, 1) {
        // The test harness would hide the output of `eprintln!`.
        let line = format!("skipped: {}: {error}\n", std::thread::current().name().unwrap_or_default());
        return io::Write::write_all(&mut io::stderr(), line.as_bytes()).unwrap();
    }
    for _ in 0..2 {
        for mebibytes in 1..=3 {
            file.preallocate(mebibytes << 20).unwrap();
            assert_eq!(used() >> 20, mebibytes);
        }
        file.set_len(0).unwrap();
    }
}

#[test]
fn names_are_listed_renamed_linked_and_removed() {
    let dir = tempfile::tempdir().unwrap();
    let sub = dir.path().join("x/y");
    RealVfs.create_dir_all(&sub).unwrap();
    assert_eq!(RealVfs.permissions(&sub).unwrap(), 0o700);
    let (a, b) = (sub.join("a"), sub.join("b"));
    let file = RealVfs.create(&a, IoMode::Buffered).unwrap();
    file.preallocate(0).unwrap();
    file.preallocate(1 << 16).unwrap();
    assert!(file.is_empty().unwrap());
    file.write_at(b"hello", 3).unwrap();
    file.set_len(6).unwrap();
    assert_eq!(RealVfs.permissions(&a).unwrap(), 0o600);
    RealVfs.hard_link(&a, &b).unwrap();
    assert_eq!(RealVfs.link_count(&a).unwrap(), 2);
    RealVfs.create_dir_all(&sub.join("dir")).unwrap();
    let listed = RealVfs.list(&sub).unwrap();
    let listed: Vec<_> = listed.iter().map(|e| (e.name.as_str(), e.is_dir, e.len)).collect();
    assert_eq!(listed, [("a", false, 6), ("b", false, 6), ("dir", true, 0)]);
    RealVfs.rename(&a, &b).unwrap();
    RealVfs.remove(&a).unwrap();
    assert!(!RealVfs.exists(&a).unwrap() && RealVfs.exists(&b).unwrap());
    RealVfs.sync_dir(&sub).unwrap();
    assert_eq!(RealVfs.read_all(&b, 6).unwrap(), b"\0\0\0hel");
    assert_eq!(RealVfs.read_all(&b, 5).unwrap_err().kind(), io::ErrorKind::InvalidData);
    let read_only = RealVfs.open_read(&b, IoMode::Buffered).unwrap();
    assert!(read_only.write_at(b"x", 0).is_err());
    let past_the_end = read_only.read_exact_at(&mut [0; 4], 4).unwrap_err();
    assert_eq!(past_the_end.kind(), io::ErrorKind::UnexpectedEof);
    let space = RealVfs.space(&sub).unwrap();
    assert!(space.available <= space.total && space.total > 0);
}

#[test]
fn errors_name_the_operation_and_the_path() {
    let error = RealVfs.open(Path::new("/nowhere/at/all"), IoMode::Buffered).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::NotFound);
    assert!(error.to_string().starts_with("open /nowhere/at/all: "), "{error}");
}

/// Catches: files of a command or a start as root, which the service cannot read later.
#[test]
fn new_files_of_root_belong_to_the_owner_of_their_directory() {
    if !rustix::process::geteuid().is_root() {
        let line = format!(
            "skipped: {}: only root can create files of other users\n",
            std::thread::current().name().unwrap()
        );
        std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()).unwrap();
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let home = dir.path().join("home");
    let owner = |path: &str| {
        let found = fs::symlink_metadata(home.join(path)).unwrap();
        (found.uid(), found.gid())
    };
    RealVfs.create_dir_all(&home).unwrap();
    assert_eq!(owner(""), (0, 0));
    std::os::unix::fs::chown(&home, Some(7), Some(8)).unwrap();
    RealVfs.create_dir_all(&home.join("a/b")).unwrap();
    RealVfs.create(&home.join("direct"), IoMode::Direct).unwrap();
    RealVfs.create(&home.join("a/b/buffered"), IoMode::Buffered).unwrap();
    RealVfs.lock(&home.join("LOCK"), "test").unwrap();
    for path in ["a", "a/b", "a/b/buffered", "direct", "LOCK"] {
        assert_eq!(owner(path), (7, 8), "{path}");
    }
    // An existing file keeps its owner.
    std::os::unix::fs::chown(home.join("LOCK"), Some(9), Some(9)).unwrap();
    RealVfs.lock(&home.join("LOCK"), "test").unwrap();
    assert_eq!(owner("LOCK"), (9, 9));
    RealVfs.copy_owner(dir.path(), &home.join("a")).unwrap();
    assert_eq!(owner("a"), (0, 0));
}
