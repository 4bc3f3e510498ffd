"""The rendered pods, through the steps of docs/helm.md, and the pods of deploy/kubernetes.yaml."""

import json
import re
import secrets
import sys
from pathlib import Path

import yaml

from chart import DEPLOY, EVERYTHING, Json, attempt, fails, manifests, render, run, run_tests, succeeds, wait_until
from kubelet import CLIENT_HOST, Release, create_network, host, new_folder

PROGRAMS = Path(sys.argv[1]).resolve()
PASSWORD = "a $(first) password"
CERTIFICATES = new_folder()
CURL = ["curl", "--noproxy", "*", "--silent", "--show-error", "--fail", "--cacert", str(CERTIFICATES / "ca.crt")]
VALUE = "".join(f"{number * 2654435761 % 2**32:x}" for number in range(100_000))
SHOP: Json = {"s3": {"buckets": ["shop"]}}
BACKUP: Json = {"target": "/backup/kvnode", "claim": "backups"}


def create_certificates() -> None:
    for number in 1, 2, 3:
        run(PROGRAMS / "kvadmin", "certs", "create", CERTIFICATES, f"--node={number}={host(number)},{CLIENT_HOST}")
    # One certificate for all nodes, as cert-manager issues it.
    names = ["kvnode-1", "kvnode-2", "kvnode-3", "*." + host(1).partition(".")[2], CLIENT_HOST]
    options = f"""-x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=kvnode -days 90
        -CA {CERTIFICATES}/ca.crt -CAkey {CERTIFICATES}/ca.key
        -out {CERTIFICATES}/tls.crt -keyout {CERTIFICATES}/tls.key
        -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth,clientAuth
        -addext subjectAltName=DNS:{",DNS:".join(names)}"""
    run("openssl", "req", *options.split())


def new_release() -> Release:
    release = Release(PROGRAMS)
    key = {"access-key": "app", "secret-key": PASSWORD}
    tls = {file.name: file.read_text() for file in CERTIFICATES.iterdir()}
    # The Secret `key` is that of nodes with TLS.
    plain = key | {"cluster-secret": secrets.token_hex(32), "buckets": "shop"}
    release.volumes.secrets = {"kvnode-s3": plain, "key": key, "tls": tls, "variables": {"RUST_BACKTRACE": "1"}}
    return release


def scheme_of(release: Release) -> str:
    return str(release.pods[1].container["readinessProbe"]["httpGet"].get("scheme", "HTTP"))


def s3(release: Release, number: int, *options: str, password: str = PASSWORD) -> str | None:
    """Sends a request for one object to one pod. Returns `None` if it is refused."""
    signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", f"app:{password}", "-Hx-amz-content-sha256:UNSIGNED-PAYLOAD"]
    url = f"{scheme_of(release)}://{CLIENT_HOST}:7400/shop/object"
    ended = attempt(*CURL, *signed, "--connect-to", f"::{host(number)}:", *options, url, given=VALUE)
    return ended.stdout if ended.returncode == 0 else None


def put(release: Release) -> None:
    assert s3(release, 1, "-XPUT", "--data-binary", "@-") is not None


def check(release: Release, password: str = PASSWORD) -> None:
    """Checks that the pods are one healthy cluster, whose nodes all serve the object, and only with the key."""
    release.wait_until_ready()
    wait_until("the cluster is healthy", lambda: release.pods[1].kvadmin("cluster health").returncode == 0)
    for number in release.pods:
        assert len(json.loads(succeeds(release.pods[number].kvadmin("cluster status -o json")))["nodes"]) == len(
            release.pods
        )
        assert s3(release, number, password=password) == VALUE
        assert s3(release, number, password="another password") is None
        assert "401" in attempt(*CURL, f"{scheme_of(release)}://{host(number)}:7400/shop/object").stderr
        log = release.pods[number].log.read_text()
        assert not any(
            text in log for text in (PASSWORD, *release.volumes.secrets["kvnode-s3"]["cluster-secret"].split())
        )
        # The token of each pod is valid on the other nodes.
        succeeds(release.pods[number].kvadmin(f"user list --endpoints {host(number % len(release.pods) + 1)}:7400"))


def back_up(release: Release, is_encrypted: bool = True) -> None:
    """Runs the job without each of its files, and then with all."""
    files = {"token": succeeds(release.pods[1].kvadmin("user add backup --role admin"))}
    if is_encrypted:
        files["key"] = secrets.token_hex(32) + "\n"
    for missing in files:
        release.volumes.secrets["kvnode-backup-files"] = {name: files[name] for name in files if name != missing}
        job = release.back_up()
        assert job.process.returncode == 2, "a job without its files must fail, and not be repeated"
        assert f"/etc/kvnode/backup/{missing}" in job.log.read_text()
    release.volumes.secrets["kvnode-backup-files"] = files
    assert release.back_up().process.returncode == 0
    note = "last backup to /backup/kvnode"
    wait_until("node 1 knows of the backup", lambda: note in release.pods[1].kvadmin("cluster health").stdout)
    without_key = attempt(PROGRAMS / "kvadmin", "backup", "verify", release.volumes.claims["backups"] / "kvnode")
    if is_encrypted:
        fails(without_key, "is encrypted")
    else:
        succeeds(without_key)


def restore(release: Release) -> None:
    """Deletes all nodes and their volumes, and runs the job of docs/helm.md."""
    release.uninstall()
    release.volumes.claims = {"backups": release.volumes.claims["backups"]}
    text = re.search(r"```yaml\n(# restore.yaml.*?)```", (DEPLOY.parent / "docs/helm.md").read_text(), re.DOTALL)
    assert text
    _claim, job = yaml.safe_load_all(text[1])
    assert release.start_job(job["spec"]["template"]["spec"]).process.wait(60) == 0


def shrink(release: Release, values: Json) -> None:
    for number in 3, 2:
        succeeds(release.pods[1].kvadmin(f"cluster remove-node {number}"))
        release.pods[number].process.wait(120)
    release.upgrade(values | {"resizeTo": 1})
    check(release)


def lose_data_volume(release: Release, number: int) -> None:
    """Replaces all volumes of a node, and checks that the empty node never gets clients before it has the data."""
    release.pods[number].stop()
    for name in [name for name in release.volumes.claims if name.endswith(f"-kvnode-{number}")]:
        del release.volumes.claims[name]
    pod = release.recreate(number)

    def has_ended() -> bool:
        assert not pod.passes("readinessProbe")
        return pod.process.poll() is not None or "replace-node" in pod.log.read_text()

    wait_until("the empty node is refused", has_ended)
    other = release.pods[number % 3 + 1]
    other.wait_until_ready()
    pod = release.recreate(number)
    wait_until("the empty node is refused after a restart, too", has_ended)
    succeeds(other.kvadmin(f"cluster replace-node {number} {number} {host(number)}:7400"))
    release.recreate(number)
    check(release)


def three_nodes_with_everything_survive_lost_volumes_and_restore_a_backup() -> None:
    """Catches: a variable, path, mode or probe that does not fit the programs; ca.key in a pod."""
    release = new_release()
    release.upgrade(EVERYTHING)
    put(release)
    check(release)
    assert not (release.pods[1].folders["tls"] / "ca.key").exists()
    (endpoint,) = release.objects["PodMonitor/kvnode"]["spec"]["podMetricsEndpoints"]
    metrics = run(*CURL, f"{endpoint['scheme']}://{endpoint['tlsConfig']['serverName']}:7480/metrics")
    assert "kvnode_members 3" in metrics
    assert succeeds(release.pods[3].kvadmin("disk list")).count("in use") == 2

    back_up(release)

    release.pods[2].stop()
    del release.volumes.claims["values-d1-kvnode-2"]
    release.recreate(2).wait_until_ready()
    succeeds(release.pods[2].kvadmin("disk add /mnt/kvnode/d1/values"))
    check(release)
    lose_data_volume(release, 1)

    restore(release)
    release.upgrade(EVERYTHING | {"nodes": 1})
    release.upgrade(EVERYTHING | {"nodes": 1, "resizeTo": 3})
    check(release)
    assert release.back_up().process.returncode == 0, "the token of the job must survive a restore"
    shrink(release, EVERYTHING | {"nodes": 1})
    release.uninstall()


def one_node_without_tls_grows_shrinks_and_restores_a_backup() -> None:
    """Catches: new nodes that begin a cluster of their own, or that node 1 refuses; a node 1 that serves an empty store
    after a lost volume; plain backups by default; a restore that needs the former cluster secret."""
    release = new_release()
    single = SHOP | {"nodes": 1, "backup": BACKUP}
    release.upgrade(single)
    put(release)
    check(release)
    release.upgrade(single | {"resizeTo": 3})
    check(release)
    lose_data_volume(release, 1)
    shrink(release, single)

    back_up(release)
    restore(release)
    release.volumes.secrets["kvnode-s3"]["cluster-secret"] = secrets.token_hex(32)
    release.upgrade(single)
    release.upgrade(single | {"resizeTo": 3})
    check(release)
    assert release.back_up().process.returncode == 0
    release.uninstall()


def cluster_secret_is_replaced_while_the_nodes_run() -> None:
    """Catches: a pod that cannot rejoin during the replacement; a backup job that loses its token by it."""
    release = new_release()
    release.upgrade(SHOP | {"backup": BACKUP | {"encrypt": False}})
    put(release)
    back_up(release, is_encrypted=False)
    secret = release.volumes.secrets["kvnode-s3"]
    new = secrets.token_hex(32)
    for lines in f"{new}\n{secret['cluster-secret']}", new:
        secret["cluster-secret"] = lines
        for number in 3, 2, 1:
            release.recreate(number).wait_until_ready()
            assert s3(release, number) == VALUE
    check(release)
    assert release.back_up().process.returncode == 0
    release.uninstall()


def manifests_name_what_is_missing_and_restore_a_backup() -> None:
    """Catches: a path or a mode in kubernetes.yaml that does not fit; a pod that waits without a reason."""
    release = new_release()
    objects = manifests()
    cluster_secret = release.volumes.secrets["kvnode-s3"].pop("cluster-secret")
    try:
        release.apply(objects)
    except AssertionError as error:
        assert "exits with 2: Nodes without TLS need cluster-secret" in str(error)
    assert not release.pods
    release.volumes.secrets["kvnode-s3"]["cluster-secret"] = cluster_secret
    release.apply(objects)
    put(release)
    check(release)

    job = objects["CronJob/kvnode-backup"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    job["volumes"].append({"name": "target", "persistentVolumeClaim": {"claimName": "backups"}})
    job["containers"][0]["volumeMounts"].append({"name": "target", "mountPath": "/backup"})
    files = re.findall(r"^#(KVADMIN_\w+_FILE)=(.*)", (DEPLOY / "backup.env.example").read_text(), re.MULTILINE)
    release.volumes.secrets["kvnode-backup"] = dict(files, KVADMIN_BACKUP_TARGET=BACKUP["target"])
    back_up(release)

    # The steps of docs/backup.md.
    restore(release)
    join = "--join=kvnode-1.kvnode:7400,kvnode-2.kvnode:7400,kvnode-3.kvnode:7400"
    for replicas, flags in (1, []), (3, [join]):
        objects = manifests()
        nodes = objects["StatefulSet/kvnode"]["spec"]
        nodes["replicas"] = replicas
        nodes["template"]["spec"]["containers"][0]["args"][-1:] = flags
        release.apply(objects)
        check(release)
    release.uninstall()


def key_rotation_and_a_new_installation_keep_the_data() -> None:
    """Catches: a key that cannot be changed; a certificate for all nodes that they refuse; a lost majority."""
    release = new_release()
    release.upgrade(SHOP)
    put(release)
    release.volumes.secrets["kvnode-s3"]["secret-key"] = "the next password"
    for number in 3, 2, 1:
        release.recreate(number).wait_until_ready()
    check(release, "the next password")
    assert s3(release, 1) is None

    release.uninstall()
    with_tls = SHOP | {"tls": {"secret": "tls", "shared": True}}
    release.upgrade(with_tls)
    check(release, "the next password")
    # As after `helm rollback`, which checks nothing.
    release.scale(render(with_tls | {"resizeTo": 1}))
    wait_until("node 1 has no majority", lambda: not release.pods[1].passes("readinessProbe"))
    assert release.pods[1].passes("livenessProbe")
    release.upgrade(with_tls | {"resizeTo": 3})
    check(release, "the next password")
    release.uninstall()


create_network()
create_certificates()
try:
    run_tests(
        three_nodes_with_everything_survive_lost_volumes_and_restore_a_backup,
        one_node_without_tls_grows_shrinks_and_restores_a_backup,
        cluster_secret_is_replaced_while_the_nodes_run,
        manifests_name_what_is_missing_and_restore_a_backup,
        key_rotation_and_a_new_installation_keep_the_data,
    )
except BaseException:
    print(run("tail", "-n", "12", *sorted(Path("/run").glob("*/pod*.log"), key=lambda log: log.stat().st_mtime)[-4:]))
    raise
