//! The programs in a container: its health check, its variable, its user, and the probes of Compose files.

use std::net::TcpListener;
use std::os::unix::fs::chown;
use std::path::Path;
use std::process::Command;

use kv_tests::http::HttpClient;

use kv_tests::s3::S3Client;
use kv_tests::{Cluster, IDS, Launch, Node, Process, ProcessResult, files, programs, report_skipped, wait};

const DOCKERFILE: &str = include_str!("../../../deploy/Dockerfile");

const USER: u32 = 740;

fn health_check() -> String {
    let (_, check) = DOCKERFILE.split_once("HEALTHCHECK --start-period=5m CMD ").unwrap();
    check.split_once("\nENTRYPOINT").unwrap().0.replace("\\\n", "")
}

fn path_with_kvadmin() -> String {
    format!("{}:{}", programs().kvadmin.parent().unwrap().display(), std::env::var("PATH").unwrap())
}

/// Catches: a healthy container that counts as unhealthy, because its node has another port than the default.
#[test]
fn the_health_check_asks_the_address_of_the_node() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let run = || {
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(health_check()).env("KVNODE_DATA_DIR", &data);
        ProcessResult::from(shell.env("PATH", path_with_kvadmin()).output().unwrap())
    };
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let node = Launch::new(&data).listen(&format!("127.0.0.1:{free}")).start();
    run().expect_code(0);
    node.kill();
    // A node that listens at all addresses is asked at this one.
    files::write(&data.join("LOCK"), format!("pid 1 listening on 0.0.0.0:{free} since now").as_bytes());
    run().fails_with_code(7, &[&format!("127.0.0.1:{free}")]);
}

/// Catches: a container that stays unhealthy with `--data-dir`; a variable of the image that overrides a file silently.
#[test]
fn another_data_directory_than_that_of_the_image_works_with_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    let of_image = dir.path().join("of-image");
    let settings = dir.path().join("kvnode.toml");
    files::write(&settings, b"data_dir = '/of/file'");
    let mut check = Command::new(&programs().kvnode);
    check.arg("--check-config").arg("--config").arg(&settings).env("KVNODE_DATA_DIR", &of_image);
    let warned = ProcessResult::from(check.output().unwrap()).stderr;
    assert!(warned.contains("from the variable KVNODE_DATA_DIR, not /of/file from"), "{warned}");

    let container = ["--pid", "--mount-proc", "--kill-child"];
    if !Command::new("unshare").args(container).arg("true").output().is_ok_and(|ran| ran.status.success()) {
        return report_skipped("cannot create a namespace");
    }
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let launch = Launch::program(Path::new("unshare"), &dir.path().join("of flag")).listen(&free.to_string());
    let launch = container.iter().fold(launch, Launch::arg).arg(&programs().kvnode);
    let launch = launch.setting("s3.access_key", "app").setting("s3.secret_key", "a password");
    let node = launch.env("KVNODE_DATA_DIR", &of_image).start();
    node.process.wait_for_log("kvadmin looks for node-admin.token in");
    let namespaces = format!("/proc/{}/ns", node.process.id());
    let mut check = Command::new("nsenter");
    check.args([format!("--mount={namespaces}/mnt"), format!("--pid={namespaces}/pid_for_children")]);
    check
        .args(["sh", "-c", &health_check()])
        .env("KVNODE_DATA_DIR", &of_image)
        .env("PATH", path_with_kvadmin());
    ProcessResult::from(check.output().unwrap()).expect_code(0);
}

/// Catches: a new, open store beside the real one, or beside the volume that was meant for it.
#[test]
fn variable_of_the_image_hides_no_store() {
    let dir = tempfile::tempdir().unwrap();
    let [data, empty, new] = ["data", "empty", "new"].map(|name| dir.path().join(name));
    Node::start(&data).terminate().expect_code(0);
    files::make_dir(&empty, 0o700);
    let settings = dir.path().join("kvnode.toml");
    let check = |of_file: Option<&Path>, of_variable: &Path, of_flag: Option<&Path>| {
        files::write(
            &settings,
            of_file.map(|dir| format!("data_dir = {dir:?}")).unwrap_or_default().as_bytes(),
        );
        let mut check = Command::new(&programs().kvnode);
        check.arg("--check-config").arg("--config").arg(&settings).env("KVNODE_DATA_DIR", of_variable);
        check.args(of_flag.map(|dir| format!("--data-dir={}", dir.display())));
        ProcessResult::from(check.output().unwrap())
    };
    for former in [&data, &empty] {
        check(Some(former), &new, None)
            .fails_with_code(2, &["remove data_dir from the file, and set KVNODE_DATA_DIR"]);
    }
    check(None, &data, Some(&new)).fails_with_code(2, &["remove the flag, and set KVNODE_DATA_DIR"]);
    check(None, &dir.path().join("disk{1...4}"), None).fails_with_code(2, &["value_dirs"]);
    for meant in [&data, &new] {
        check(None, meant, None).expect_code(0);
    }
    check(Some(&empty), &data, None).expect_code(0);
}

/// Prepares a program for the user of the image, who may be unable to follow its whole path.
fn command_as_user(program: &Path, line: &str) -> Command {
    let mut command = Command::new("setpriv");
    command.args([format!("--reuid={USER}"), format!("--regid={USER}"), "--clear-groups".into()]);
    command.current_dir(program.parent().unwrap()).arg(Path::new(".").join(program.file_name().unwrap()));
    command.args(line.split(' ')).env("KVADMIN_BACKUP_PLAIN", "true");
    command
}

fn spawn_as_user(program: &Path, line: &str) -> Process {
    Process::spawn(&mut command_as_user(program, line))
}

/// Catches: "Permission denied" without the user and the remedy; the advice `chmod 700`, which locks the user out; a
/// `chown` of a directory that other programs need.
#[test]
fn a_path_of_another_user_gets_advice_that_helps() {
    let dir = tempfile::tempdir().unwrap();
    if chown(dir.path(), Some(0), Some(0)).is_err() {
        return report_skipped("needs root");
    }
    files::make_dir(dir.path(), 0o755);
    let top = dir.path().display();
    let node_line = format!("--listen=127.0.0.1:0 --http=127.0.0.1:0 --data-dir {top}");
    let kvnode = |rest: &str| spawn_as_user(&programs().kvnode, &format!("{node_line}/{rest}"));
    let chown_of = |name: &str| format!("740:740 {top}/{name}");

    let mount = dir.path().join("mount");
    for (mode, below) in [(0o755, ""), (0o700, ""), (0o755, "/data"), (0o700, "/data")] {
        files::make_dir(&mount, mode);
        let error =
            kvnode(&format!("mount{below}")).wait().fails_with_code(1, &["user 0", &chown_of("mount`")]);
        assert!(!error.contains("chmod"), "{error}");
    }
    let error = kvnode("new").wait().fails_with_code(1, &["give it to user 740 with chown"]);
    assert!(!error.contains("740:740"), "{error}");
    files::make_dir(&mount, 0o777);
    let error = kvnode("mount").wait().fails_with_code(1, &[&chown_of("mount && chmod 700")]);
    assert!(
        Command::new("sh").args(["-c", error.split_once("run: ").unwrap().1]).status().unwrap().success()
    );

    let root_node = Node::start(&dir.path().join("of-root"));
    root_node.kvadmin(["key", "new", &format!("{top}/key")]).expect_code(0);
    let tls = format!("--tls-ca {top}/key --tls-cert {top}/key --tls-key {top}/key");
    for flags in [format!("--config {top}/key"), tls.clone()] {
        kvnode(&format!("mount {flags}")).wait().fails_with_code(2, &[&chown_of("key`")]);
    }
    files::make_dir(&dir.path().join("folder"), 0o755);
    files::make_dir(&dir.path().join("closed"), 0o700);
    for (line, obstacle) in [
        (format!("get key {tls}"), "key`"),
        (format!("get key --token-file {top}/key"), "key`"),
        (format!("backup create {top}/folder --key-file {top}/key"), "key`"),
        (format!("backup create {top}/folder"), "folder`"),
        (format!("backup create {top}/folder/new --init"), "folder`"),
        (format!("backup list {top}/closed"), "closed`"),
        (format!("key new {top}/folder/key"), "folder`"),
        (format!("certs create {top}/folder --node 1=localhost"), "folder`"),
        (format!("check --data-dir {top}/of-root"), "of-root`"),
    ] {
        let ended =
            spawn_as_user(&programs().kvadmin, &format!("--endpoints {} {line}", root_node.listen)).wait();
        assert!(!ended.is_success() && ended.stderr.contains(&chown_of(obstacle)), "{line}: {ended:?}");
    }

    let mut stranger =
        command_as_user(&programs().kvadmin, &format!("--endpoints {} stats", root_node.listen));
    let warned =
        ProcessResult::from(stranger.env("KVNODE_DATA_DIR", &root_node.dir).output().unwrap()).stderr;
    assert!(warned.contains("run the command as the user of the node"), "{warned}");

    files::write(&dir.path().join("disks.toml"), format!("value_dirs = ['{top}/folder']").as_bytes());
    kvnode(&format!("mount --config {top}/disks.toml")).wait_for_log(&chown_of("folder`"));
}

/// Catches: 401 for the probes of MinIO; a probe that hides an object, or shows a private one.
#[tokio::test(flavor = "multi_thread")]
async fn probes_of_minio_need_no_key_and_leave_its_bucket_alone() {
    let dir = tempfile::tempdir().unwrap();
    let launch = Launch::new(&dir.path().join("data")).setting("s3.buckets", "minio");
    let node = launch.setting("s3.access_key", "app").setting("s3.secret_key", "a password").start();
    let stranger = HttpClient::new(&node.listen);
    let app = S3Client::new(&node.listen).as_user("app", "a password");
    app.ask("GET /minio/health/live").await.fails(404, "NoSuchKey");
    app.send("PUT /minio/health/live", &[], "an object").await.ok();
    assert_eq!(app.ask("GET /minio/health/live").await.text(), "an object");
    for name in ["live", "ready", "cluster", "cluster/read"] {
        assert_eq!(stranger.ask(&format!("GET /minio/health/{name}")).await.ok().text(), "");
    }
    stranger.ask("HEAD /minio/health/live").await.ok();
    assert_eq!(stranger.ask("GET /minio/health/cluster?maintenance=true").await.status, 501);
    for request in ["DELETE /minio/health/live", "GET /minio/health/live?list", "GET /minio/health/other"] {
        assert_eq!(stranger.ask(request).await.status, 401, "{request}");
    }
    let token = node.dir.join("node-admin.token");
    let line = format!("--token-file {} bucket set minio --public health/", token.display());
    node.kvadmin(line.split(' ')).expect_code(0);
    assert_eq!(stranger.ask("GET /minio/health/live").await.text(), "an object");
    stranger.ask("GET /minio/health/ready").await.ok();
}

/// Catches: a probe that says "ready" without a quorum; a live node that fails its probe then, and is restarted.
#[tokio::test(flavor = "multi_thread")]
async fn probes_of_minio_tell_the_loss_of_the_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    cluster.client().put("minio/health/live", "a value").await.unwrap();
    let survivor = cluster.leader().await;
    let http = HttpClient::new(&cluster.nodes[&survivor].listen);
    let status = async |name: &str| http.ask(&format!("GET /minio/health/{name}")).await.status;
    wait().until(async || status("cluster").await, |status| *status == 200).await;
    assert_eq!(http.ask("GET /minio/health/live").await.text(), "a value");
    for dead in IDS.filter(|id| *id != survivor) {
        cluster.kill(dead);
    }
    assert_eq!(status("live").await, 200, "before the node has noticed the loss");
    wait().until(async || cluster.nodes[&survivor].http_get("/readyz"), |(status, _)| *status == 503).await;
    assert_eq!([status("live").await, status("ready").await, status("cluster").await], [200, 503, 503]);
}
