"""The rendered pods, through the steps of docs/helm.md."""

import json
import re
import sys
from pathlib import Path

import yaml

from chart import CHART, DEPLOY, EVERYTHING, Json, attempt, helm, run, run_tests, succeeds, wait_until
from kubelet import CLIENT_HOST, Release, create_network, host, new_folder

PROGRAMS = Path(sys.argv[1]).resolve()
PASSWORD = "a $(first) password"
CERTIFICATES = new_folder()
CURL = ["curl", "--noproxy", "*", "--silent", "--show-error", "--fail", "--cacert", str(CERTIFICATES / "ca.crt")]
VALUE = "".join(f"{number * 2654435761 % 2**32:x}" for number in range(100_000))
SHOP: Json = {"s3": {"buckets": ["shop"]}}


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
    release.volumes.secrets = {"kvnode-s3": key, "key": key, "tls": tls, "variables": {"RUST_BACKTRACE": "1"}}
    return release


def s3(release: Release, number: int, *options: str, password: str = PASSWORD) -> str | None:
    """Sends a request for one object to one pod. Returns `None` if it is refused."""
    scheme = release.pods[number].container["readinessProbe"]["httpGet"]["scheme"]
    signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", f"app:{password}", "-Hx-amz-content-sha256:UNSIGNED-PAYLOAD"]
    url = f"{scheme}://{CLIENT_HOST}:7400/shop/object"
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
        assert PASSWORD not in release.pods[number].log.read_text()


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

    spec = release.objects["CronJob/kvnode-backup"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    job = release.start_job(spec)
    assert job.process.wait(60) == 2, "a job without its Secret must fail, and not be repeated"
    run(PROGRAMS / "kvadmin", "key", "new", key := new_folder() / "key")
    token = succeeds(release.pods[1].kvadmin("user add backup --role admin"))
    release.volumes.secrets["kvnode-backup-files"] = {"token": token, "key": key.read_text()}
    assert release.start_job(spec).process.wait(60) == 0
    assert "last backup to /backup/kvnode" in succeeds(release.pods[1].kvadmin("cluster health"))

    release.pods[2].stop()
    del release.volumes.claims["values-d1-kvnode-2"]
    release.recreate(2).wait_until_ready()
    succeeds(release.pods[2].kvadmin("disk add /mnt/kvnode/d1/values"))
    check(release)
    lose_data_volume(release, 1)

    release.uninstall()
    release.volumes.claims = {"backups": release.volumes.claims["backups"]}
    restore = re.search(r"```yaml\n(# restore.yaml.*?)```", (DEPLOY.parent / "docs/helm.md").read_text(), re.DOTALL)
    assert restore
    _claim, restoring = yaml.safe_load_all(restore[1])
    assert release.start_job(restoring["spec"]["template"]["spec"]).process.wait(60) == 0
    release.upgrade(EVERYTHING | {"nodes": 1})
    release.upgrade(EVERYTHING | {"nodes": 1, "resizeTo": 3})
    check(release)
    release.uninstall()


def one_node_without_tls_grows_and_shrinks() -> None:
    """Catches: new nodes that begin a cluster of their own; a node 1 that serves an empty store after a lost volume."""
    release = new_release()
    release.upgrade(SHOP | {"nodes": 1})
    put(release)
    check(release)
    grown = SHOP | {"nodes": 1, "resizeTo": 3}
    release.scale(grown)
    release.recreate(1).wait_until_ready()
    notes = succeeds(helm(grown, "install", "--dry-run=client", "kvnode", CHART))
    for line in re.findall(r"exec kvnode-1 -- kvadmin (cluster add-node .*)", notes):
        succeeds(release.pods[1].kvadmin(line))
    check(release)
    lose_data_volume(release, 1)

    for number in 3, 2:
        succeeds(release.pods[1].kvadmin(f"cluster remove-node {number}"))
        wait_until("the removed node has ended", release.pods[number].process.poll)
    release.upgrade(grown | {"resizeTo": 1})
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
    release.scale(with_tls | {"resizeTo": 1})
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
        one_node_without_tls_grows_and_shrinks,
        key_rotation_and_a_new_installation_keep_the_data,
    )
except BaseException:
    print(run("tail", "-n", "12", *sorted(Path("/run").glob("*/pod*.log"), key=lambda log: log.stat().st_mtime)[-4:]))
    raise
