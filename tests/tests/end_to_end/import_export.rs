//! Imports a directory tree while the node is killed, exports it, and compares the two trees.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use kv_tests::{Launch, Process, files, kvadmin_command, noise, seed, wait};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

const VALUE_BYTES_MAX: usize = 1 << 20;
const SMALL_FILES: usize = 300;

fn random(rng: &mut StdRng, bytes: usize) -> Vec<u8> {
    noise(rng.random(), bytes)
}

fn make_tree(root: &Path, rng: &mut StdRng) {
    for number in 0..SMALL_FILES {
        let length = rng.random_range(0..64 << 10);
        files::write(&root.join(format!("many/{number:04}")), &random(rng, length));
    }
    // The last two are longer than a value may be, so these files are stored in parts.
    let lengths = [0, 1, VALUE_BYTES_MAX, VALUE_BYTES_MAX + 1, 7 * VALUE_BYTES_MAX / 2];
    for length in lengths {
        files::write(&root.join(format!("length/{length}")), &random(rng, length));
    }
    let odd: [&[u8]; 8] = [
        b"two words",
        b" ends with a space ",
        b"two\nlines\n",
        b"caf\xe9 and \xff\xfe",
        b"back\\slash \\x00",
        b"a/b/c/d/e/deep",
        b"a.b/c",
        b"-o",
    ];
    for name in odd {
        files::write(&root.join(OsStr::from_bytes(name)), name);
    }
    // These begin like the header of an object. The second one also has its length.
    files::write(&root.join("header"), b"KVPARTS1 of something else");
    files::write(&root.join("newer header"), &[&b"KVPARTS2"[..], &[0; 32]].concat());
    files::make_dir(&root.join("nothing"), 0o755);
    files::make_link("header", &root.join("a link"));
    files::make_pipe(&root.join("pipe\n"));
}

/// Catches: a name or content that changes; an import that fails while the node restarts; a part that is
/// lost or left over; a file that is skipped without a message.
#[tokio::test(flavor = "multi_thread")]
async fn a_tree_survives_import_kills_and_export() {
    let mut rng = StdRng::seed_from_u64(seed());
    let dir = tempfile::tempdir().unwrap();
    let (data, from, to) = (dir.path().join("data"), dir.path().join("from"), dir.path().join("to"));
    make_tree(&from, &mut rng);
    // No other process uses this address, so the port is still free when the node restarts.
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let launch =
        |listen: &str| Launch::new(&data).setting("limits.value_bytes_max", VALUE_BYTES_MAX).listen(listen);
    let mut node = Launch::program(Path::new(env!("CARGO_BIN_EXE_faulty_node")), &data)
        .setting("limits.value_bytes_max", VALUE_BYTES_MAX)
        .listen(&format!("127.73.{high}.{low}:0"))
        .start();
    // At most 4 files share a sync. So the import lasts for 5 s after its first quarter, and a late kill still hits it.
    node.process.ask("slow 100 .seg");
    let address = node.listen.clone();

    let mut import = kvadmin_command(&address);
    import.args(["import", "--prefix=tree/", "--concurrency=4", "--skip-links"]).arg(&from);
    let mut import = Process::spawn(&mut import);
    let client = node.client();
    // The node is killed when about a quarter of the files are imported.
    let quarter = format!("tree/many/{:04}", SMALL_FILES / 4);
    let is_imported = async || {
        assert!(import.is_running(), "{}", import.stderr());
        client.exists(quarter.clone()).await.unwrap()
    };
    wait().until(is_imported, |exists| *exists).await;
    node.kill();
    assert!(import.is_running(), "the import ended before the kill: {}", import.stderr());
    let node = launch(&address).start();
    let imported = import.wait();
    assert_eq!(imported.code, Some(0), "{}", imported.stderr);
    for named in [
        "a link: skipped: symbolic link",
        "nothing: skipped: empty directory",
        r"pipe\x0a: skipped: pipe, socket or device",
    ] {
        assert!(imported.stderr.contains(named), "{named:?}: {}", imported.stderr);
    }
    node.kill();

    let node = launch(&address).start();
    node.kvadmin(["export".as_ref(), "--prefix=tree/".as_ref(), to.as_os_str()]).expect_code(0);
    let mut expected = files::tree(&from);
    expected.retain(|_, content| content.is_some());
    let found = files::tree(&to);
    let names = |tree: &std::collections::BTreeMap<_, _>| tree.keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(&found), names(&expected));
    for (name, content) in &expected {
        assert!(found.get(name) == Some(content), "{}: the content has changed", name.display());
    }
    node.terminate().expect_code(0);
}
