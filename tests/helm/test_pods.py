"""The procedures of docs/helm.md and of deploy/kubernetes.yaml, with real controllers and real nodes.

The commands come from the manual itself. The arguments are the folder of the programs, and parts of the names of tests.
"""

import json
import re
import secrets
import shutil
import ssl
import subprocess
import sys
import textwrap
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import wraps
from pathlib import Path

import yaml

from chart import (
    DEPLOY,
    EVERYTHING,
    NAMESPACE,
    Json,
    attempt,
    fails,
    manifests,
    run,
    run_tests,
    succeeds,
    wait_until,
)
from control import (
    FOLDER,
    apply,
    call,
    is_ready,
    kubectl,
    listed,
    overriding,
    secret,
    set_secret,
    start_kubernetes,
    upgrade,
)
from kubelet import CLIENT_HOST, IMAGE_USER, IPV4, IPV6, JOB, Kubelet, Pod, host, new_folder

PROGRAMS = Path(sys.argv[1]).resolve()
MANUAL = (DEPLOY.parent / "docs/helm.md").read_text()
PASSWORD = "a $(first) password"
CERTIFICATES = FOLDER / "certs"
CURL = ["curl", "--noproxy", "*", "--silent", "--show-error", "--fail", "--cacert", str(CERTIFICATES / "ca.crt")]
VALUE = "".join(f"{number * 2654435761 % 2**32:x}" for number in range(100_000))
SHOP: Json = {"s3": {"buckets": ["shop"]}}
BACKUP: Json = {"target": "/backup/kvnode", "claim": "backups"}
DISK: Json = {"valueDisks": [{"name": "d1", "size": "1Ti"}]}
TLS: Json = {"tls": {"secret": "kvnode-tls"}}
ORPHAN = "kubectl delete statefulset kvnode --cascade=orphan"
RESTART = "kubectl delete pod kvnode-$n"

# The manual.


def shell(commands: str) -> str:
    return run("bash", "-ec", commands.replace(".default.svc", f".{NAMESPACE}.svc"))


def block(part: str) -> str:
    """Returns the only block of code, or else the code in a sentence, that has this part."""
    blocks = [textwrap.dedent(code) for code in re.findall(r"```\w+\n(.*?)```", MANUAL, re.DOTALL) if part in code]
    (found,) = blocks or {code for code in re.findall(r"`([^`\n]+)`", MANUAL) if part in code}
    return found


def follow(part: str) -> str:
    return shell(block(part))


# The cluster.


def pod(number: int) -> Pod:
    return kubelet.pods[f"kvnode-{number}"]


def kvadmin(number: int, line: str) -> subprocess.CompletedProcess[str]:
    return attempt("kubectl", "exec", f"kvnode-{number}", "--", "kvadmin", *line.split())


def nodes() -> dict[str, Json]:
    return {name: one for name, one in listed("pods").items() if re.fullmatch(r"kvnode-\d", name)}


def ready() -> list[str]:
    return [name for name, one in nodes().items() if is_ready(one)]


def stateful_set() -> Json:
    return call("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/kvnode")


def wait_for_controller() -> None:
    def is_observed() -> bool:
        now = stateful_set()
        return bool(now["status"].get("observedGeneration") == now["metadata"]["generation"])

    wait_until("the controller has seen the change", is_observed)


def wait_for_rollout() -> None:
    def has_ended() -> bool:
        now, pods = stateful_set(), nodes().values()
        revisions = {one["metadata"]["labels"]["controller-revision-hash"] for one in pods}
        is_new = revisions == {now["status"]["updateRevision"]}
        return is_new and len(pods) == now["spec"]["replicas"] and all(map(is_ready, pods))

    wait_for_controller()
    wait_until("all pods are new and ready", has_ended)


def deploy(values: Json) -> None:
    succeeds(upgrade(values))
    wait_for_rollout()


@contextmanager
def replacing(*numbers: int) -> Iterator[None]:
    """Checks that exactly these pods stop, in this order, and each while the two others are ready."""
    kubelet.stops.clear()
    yield
    wait_for_rollout()
    assert kubelet.stops == [(f"kvnode-{number}", 2) for number in numbers], kubelet.stops


def disconnect(number: int) -> None:
    kubelet.network.connect(number, False)
    wait_until(f"only pod {number} is unready", lambda: len(ready()) == 2 and f"kvnode-{number}" not in ready())


def uninstall() -> None:
    run("helm", "uninstall", "--ignore-not-found", "kvnode")
    kubectl("delete statefulsets,services,poddisruptionbudgets,cronjobs,jobs --all")
    wait_until("the pods have ended", lambda: not listed("pods"))


def scheme() -> str:
    return str(pod(1).container["readinessProbe"]["httpGet"]["scheme"])


def s3(number: int, *options: str, password: str | None = None) -> str | None:
    """Sends a request for one object to one pod. Returns `None` if it is refused."""
    user = f"app:{password or secret('kvnode-s3')['secret-key']}"
    signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", user, "-Hx-amz-content-sha256:UNSIGNED-PAYLOAD"]
    url = f"{scheme()}://{CLIENT_HOST}:7400/shop/object"
    ended = attempt(*CURL, *signed, "--connect-to", f"::{host(number)}:", *options, url, given=VALUE)
    return ended.stdout if ended.returncode == 0 else None


def put() -> None:
    assert s3(1, "-XPUT", "--data-binary", "@-") is not None


def check(count: int = 3) -> None:
    """Checks that the pods are one healthy cluster, whose nodes all serve the object, and only with the key."""
    wait_until(f"{count} pods are ready", lambda: len(ready()) == count)
    wait_until("the cluster is healthy", lambda: kvadmin(1, "cluster health").returncode == 0)
    key = secret("kvnode-s3")
    for number in range(1, count + 1):
        assert pod(number).passes("startupProbe") and pod(number).passes("livenessProbe")
        assert len(json.loads(succeeds(kvadmin(number, "cluster status -o json")))["nodes"]) == count
        assert s3(number) == VALUE
        assert s3(number, password="another password") is None
        assert "401" in attempt(*CURL, f"{scheme()}://{host(number)}:7400/shop/object").stderr
        log = pod(number).log.read_text()
        assert not any(text in log for text in (key["secret-key"], *key["cluster-secret"].split()))
        # The token of each pod is valid on the other nodes.
        succeeds(kvadmin(number, f"user list --endpoints {host(number % count + 1)}:7400"))


def procedure(test: Callable[[], None]) -> Callable[[], None]:
    """Gives the test a namespace that has only the Secret of the nodes, and the claim for backups."""

    @wraps(test)
    def prepared() -> None:
        key = {"access-key": "app", "secret-key": PASSWORD, "buckets": "shop"}
        set_secret("kvnode-s3", key | {"cluster-secret": secrets.token_hex(32)})
        claim, _job = yaml.safe_load_all(block("# restore.yaml"))
        apply(claim | {"metadata": {"name": "backups"}})
        test()
        uninstall()
        kubectl("delete secrets,persistentvolumeclaims --all")
        shutil.rmtree(CERTIFICATES, ignore_errors=True)
        (FOLDER / "backup.key").unlink(missing_ok=True)
        kubelet.network.use(IPV4)

    return prepared


# Steps that several tests share.


def wait_for_job(name: str) -> Pod:
    """Returns the only pod of the job when Kubernetes has given up or completed the job."""
    state = f"get job {name} -o jsonpath={{.status.conditions[*].type}}"
    wait_until(f"the job {name} has ended", lambda: {"Complete", "Failed"} & set(kubectl(state).split()))
    (only,) = kubectl(f"get pods --selector=job-name={name} -o jsonpath={{.items[*].metadata.name}}").split()
    return kubelet.pods[only]


def back_up() -> Pod:
    name = f"backup-{secrets.token_hex(4)}"
    kubectl(f"create job --from=cronjob/kvnode-backup {name}")
    return wait_for_job(name)


def set_up_backups(is_encrypted: bool = True) -> None:
    """Runs the job without its files, and then as the manual says."""
    job = back_up()
    assert job.process.returncode == 2 and "/etc/kvnode/backup/" in job.log.read_text()
    commands = block("kvnode-first").replace("kubectl logs --follow job/kvnode-first", "")
    shell(commands if is_encrypted else commands.replace("--from-file=key=backup.key", ""))
    assert wait_for_job("kvnode-first").process.returncode == 0
    wait_until("node 1 knows of the backup", lambda: "last backup to" in kvadmin(1, "cluster health").stdout)


def restore(adapt: Callable[[Json], None] = lambda _pod: None) -> Pod:
    """Deletes all nodes and their volumes, and runs the job of the manual."""
    uninstall()
    kubectl("delete pvc " + " ".join(listed("persistentvolumeclaims").keys() - {"backups"}))
    claim, job = yaml.safe_load_all(block("# restore.yaml"))
    adapt(job["spec"]["template"]["spec"])
    apply(claim, job)
    ended = wait_for_job("kvnode-restore")
    assert ended.process.returncode == 0
    return ended


def shrink(values: Json) -> None:
    fails(upgrade(values | {"resizeTo": 1}), "remove-node")
    for number in 3, 2:
        shell(block("remove-node 3").replace("3", str(number)))
    wait_until("the removed nodes have stopped", lambda: ready() == ["kvnode-1"])
    deploy(values | {"resizeTo": 1})
    kubectl("delete pvc " + " ".join(name for name in listed("persistentvolumeclaims") if name[-2:] in ("-2", "-3")))
    check(1)


def replace_data_volume(number: int) -> None:
    """Follows the manual, and checks that the empty node gets no clients before it has the data."""
    commands = re.sub(r"(kvnode-|node |(?<=node 2 ))2", rf"\g<1>{number}", block("cluster replace-node"))
    *deletion, replacement = commands.splitlines()
    old, volume = pod(number), kubelet.folder_of(f"data-kvnode-{number}")
    shell("\n".join(deletion))

    def is_refused() -> bool:
        assert f"kvnode-{number}" not in ready()
        return pod(number) is not old and "replace-node" in pod(number).log.read_text()

    wait_until("the empty node is refused", is_refused)
    assert kubelet.folder_of(f"data-kvnode-{number}") != volume
    shell(replacement.replace("exec kvnode-1", f"exec kvnode-{number % 3 + 1}"))
    check()


def check_disks(count: int) -> None:
    for number in 1, 2, 3:
        assert succeeds(kvadmin(number, "disk list")).count("in use") == count


def check_listening(address: str) -> None:
    assert f"listening on {address}" in (pod(1).folders["data"] / "data/LOCK").read_text()


# Tests.


@procedure
def first_steps_and_upgrades_keep_the_majority() -> None:
    """Catches: an upgrade that stops a second pod; an override that stays on; [::] on a kernel that may lack IPv6."""
    kubectl("delete secret kvnode-s3")
    first_steps = block("helm install")
    shell(first_steps.replace("REGISTRY", "registry.example"))
    put()
    check_listening("0.0.0.0:7400")
    values = SHOP | {"image": {"tag": "next"}}
    Path("my-values.yaml").write_text(json.dumps(values))

    with replacing(3, 2, 1):
        disconnect(1)
        fails(attempt("sh", "-c", block("my-values.yaml")), "not ready: kvnode-1.")
        kubelet.network.connect(1, True)
        check()
        follow("my-values.yaml")
    check()

    # A setting that the node refuses stops only the first new pod. The upgrade that mends it needs the override.
    with replacing(3, 3):
        old = pod(3)
        succeeds(upgrade(values | {"settings": {"log_level": "wrong"}}))
        wait_until("pod 3 refuses the setting", lambda: pod(3) is not old and "wrong" in pod(3).log.read_text())
        fails(refused := upgrade(values), "not ready: kvnode-3.")
        values = overriding(values, refused.stderr)
        succeeds(upgrade(values))
    disconnect(2)
    fails(upgrade(values), "not ready: kvnode-2.")
    kubelet.network.connect(2, True)
    check()

    uninstall()
    deploy(SHOP)
    check()


@procedure
def key_and_cluster_secret_are_replaced_while_the_nodes_run() -> None:
    """Catches: a key that cannot be changed; a restart that waits for ever; a backup job that loses its token."""
    values = SHOP | {"backup": BACKUP | {"encrypt": False}}
    deploy(values)
    put()
    set_up_backups(is_encrypted=False)
    run("kvadmin", "backup", "verify", kubelet.folder_of("backups") / "kvnode")

    old, new = secret("kvnode-s3")["cluster-secret"], secrets.token_hex(32)
    for change in {"secret-key": "the next password"}, {"cluster-secret": f"{new}\n{old}"}, {"cluster-secret": new}:
        set_secret("kvnode-s3", change)
        with replacing(1, 2, 3):
            follow(RESTART)
        check()
    assert s3(1, password=PASSWORD) is None
    assert back_up().process.returncode == 0

    restore(lambda job: job["containers"][0]["command"].remove("--key-file=/files/key"))
    deploy(values | {"nodes": 1})
    check(1)
    set_secret("kvnode-s3", {"secret-key": "the third password"})
    kubectl("delete pod kvnode-1")
    check(1)


@procedure
def tls_is_turned_on_renewed_shared_and_turned_off() -> None:
    """Catches: nodes that refuse each other; a renewal that needs a restart; a refused certificate for all nodes."""

    def switch(values: Json) -> None:
        fails(upgrade(values), "--replicas=0")
        follow("--replicas=0")
        wait_until("the pods have ended", lambda: not nodes())
        deploy(values)
        check()

    deploy(SHOP)
    put()
    follow("certs create")
    switch(SHOP | TLS)

    with replacing():
        for file in CERTIFICATES.glob("node*"):
            file.unlink()
        shell(block("certs create").replace("kubectl create secret", "# "))
        set_secret("kvnode-tls", {file.name: file.read_text() for file in CERTIFICATES.glob("node*")})

        def is_renewed(number: int) -> bool:
            return ssl.get_server_certificate((host(number), 7400)) in (CERTIFICATES / f"node{number}.crt").read_text()

        wait_until("the nodes have the new certificates", lambda: all(map(is_renewed, (1, 2, 3))))

    # One certificate for all nodes, as cert-manager issues it.
    names = ["kvnode-1", "kvnode-2", "kvnode-3", host(1), host(2), host(3), CLIENT_HOST]
    shell(f"""openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=kvnode -days 90 \
        -CA certs/ca.crt -CAkey certs/ca.key -out certs/tls.crt -keyout certs/tls.key \
        -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth,clientAuth \
        -addext subjectAltName=DNS:{",DNS:".join(names)}""")
    kubectl("create secret generic shared --from-file=certs/ca.crt,certs/tls.crt,certs/tls.key")
    with replacing(3, 2, 1):
        succeeds(upgrade(SHOP | {"tls": {"secret": "shared", "shared": True}}))
    check()
    switch(SHOP)


@procedure
def value_disks_are_added_and_volumes_enlarged() -> None:
    """Catches: pods that never get the disk, or do not return; no check of the pods while they have no StatefulSet."""
    deploy(SHOP)
    put()
    with replacing(1, 2, 3):
        fails(upgrade(SHOP | DISK), ORPHAN)
        follow(ORPHAN)
        disconnect(2)
        fails(upgrade(SHOP | DISK), "not ready: kvnode-2.")
        kubelet.network.connect(2, True)
        check()
        succeeds(upgrade(SHOP | DISK))
        follow(RESTART)
    check()
    check_disks(1)

    values = SHOP | {"valueDisks": [*DISK["valueDisks"], {"name": "d2", "size": "1Ti"}]}
    with replacing(1, 2, 3):
        follow(ORPHAN)
        shell(succeeds(upgrade(values)).partition("in this order:")[2])
    check_disks(2)

    values |= {"storage": {"size": "40Gi"}}
    with replacing():
        follow("patch pvc")
        follow(ORPHAN)
        assert "in this order" not in succeeds(upgrade(values))
    claims = listed("persistentvolumeclaims")
    assert all(claims[f"data-{name}"]["spec"]["resources"]["requests"]["storage"] == "40Gi" for name in nodes())
    with replacing(2):
        kubectl("delete pod kvnode-2")
    check()


@procedure
def pod_that_is_lost_while_a_disk_is_added_returns() -> None:
    """Catches: a remedy in the manual that does not bring back the pod."""
    deploy(SHOP)
    put()
    follow(ORPHAN)
    succeeds(upgrade(SHOP | DISK))
    wait_until("the controller fails", lambda: "FailedUpdate" in kubectl("get events"))
    kubectl("delete pod kvnode-3")
    kubectl("delete pod kvnode-1 kvnode-2")
    wait_for_rollout()
    check()
    check_disks(1)


@procedure
def three_nodes_with_everything_in_ipv6_survive_lost_volumes_and_restore_a_backup() -> None:
    """Catches: a variable, path, mode, address or probe that does not fit the programs; ca.key in a pod."""
    kubelet.network.use(IPV6)
    follow("certs create")
    kubectl("create secret generic tls --from-file=certs")
    set_secret("key", {"access-key": "app", "secret-key": PASSWORD})
    set_secret("variables", {"RUST_BACKTRACE": "1"})
    deploy(EVERYTHING)
    put()
    check()
    assert not (pod(1).folders["tls"] / "ca.key").exists()
    (endpoint,) = json.loads(kubectl("get podmonitor kvnode -o json"))["spec"]["podMetricsEndpoints"]
    assert "kvnode_members 3" in run(
        *CURL, f"{endpoint['scheme']}://{endpoint['tlsConfig']['serverName']}:7480/metrics"
    )
    kubectl("get prometheusrule/kvnode configmap/kvnode-dashboard")

    set_up_backups()
    fails(attempt("kvadmin", "backup", "verify", kubelet.folder_of("backups") / "kvnode"), "is encrypted")

    volume = kubelet.folder_of("values-d1-kvnode-2")
    follow("disk add")
    assert kubelet.folder_of("values-d1-kvnode-2") != volume
    check()
    check_disks(2)
    replace_data_volume(2)
    check_disks(2)

    restore()
    deploy(EVERYTHING | {"nodes": 1})
    deploy(EVERYTHING | {"nodes": 1, "resizeTo": 3})
    check()
    assert back_up().process.returncode == 0, "the token of the job must survive a restore"
    shrink(EVERYTHING | {"nodes": 1})


@procedure
def one_node_with_both_families_grows_survives_a_rollback_and_shrinks() -> None:
    """Catches: new nodes that begin a cluster of their own, or that node 1 refuses; a node 1 that serves an empty store
    after a lost volume; a check that refuses the remedy for a rollback."""
    kubelet.network.use(IPV4, IPV6)
    single = SHOP | {"nodes": 1}
    deploy(single)
    put()
    run(*CURL, f"http://[{pod(1).addresses[1]}]:7480/readyz")
    deploy(single | {"resizeTo": 3})
    check()

    run("helm", "rollback", "kvnode", "1")
    wait_until("node 1 has no majority", lambda: len(nodes()) == 1 and not ready())
    deploy(single | {"resizeTo": 3})
    check()

    replace_data_volume(1)
    shrink(single)
    deploy(single | {"resizeTo": 3})
    check()


@procedure
def backup_in_object_storage_is_restored_with_a_new_cluster_secret() -> None:
    """Catches: credentials that do not reach a job; a restore that needs the former cluster secret."""
    key = {"AWS_ACCESS_KEY_ID": "backup", "AWS_SECRET_ACCESS_KEY": PASSWORD, "AWS_REGION": "us-east-1"}
    set_secret("kvnode-backup", key | {"AWS_ENDPOINT": "http://127.0.0.1:7400", "AWS_ALLOW_HTTP": "true"})
    in_network = ["nsenter", f"--net=/run/netns/pod{JOB}"]
    settings = ["KVNODE_S3_ACCESS_KEY=backup", f"KVNODE_S3_SECRET_KEY={PASSWORD}", "KVNODE_S3_BUCKETS=bucket"]
    command = [*in_network, "env", *settings, "kvnode", f"--data-dir={new_folder()}/data"]
    store = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    wait_until("the store is ready", lambda: not attempt(*in_network, *CURL, "127.0.0.1:7480/readyz").returncode)

    values = SHOP | {"nodes": 1} | yaml.safe_load(block("envSecret"))
    deploy(values)
    put()
    set_up_backups()

    def use_object_storage(job: Json) -> None:
        (container,) = job["containers"]
        container["command"][2] = values["backup"]["target"]
        container["envFrom"] = [{"secretRef": {"name": "kvnode-backup"}}]
        del container["volumeMounts"][-1], job["volumes"][-1]

    restore(use_object_storage)
    set_secret("kvnode-s3", {"cluster-secret": secrets.token_hex(32)})
    deploy(values)
    deploy(values | {"resizeTo": 3})
    check()
    assert back_up().process.returncode == 0
    store.terminate()
    store.wait()


@procedure
def restored_store_on_hold_is_confirmed() -> None:
    """Catches: a hold that the job's log does not name, or that keeps the pod from starting."""
    values = SHOP | {"nodes": 1, "backup": BACKUP}
    deploy(values)
    uninstall()
    # The first repair leaves only tables. Without them, the second one has lost the users.
    shell(f"""cd {kubelet.folder_of("data-kvnode-1")}
        kvadmin repair data --into tables && rm -r data tables/*.sst
        kvadmin repair tables --into data || [ $? = 6 ]
        chown -R {IMAGE_USER} data""")
    deploy(values)
    token = (pod(1).folders["data"] / "data/node-admin.token").read_text()
    set_secret("kvnode-backup-files", {"token": token, "key": secrets.token_hex(32)})
    assert back_up().process.returncode == 0

    assert "on hold" in restore().log.read_text()
    set_secret("kvnode-s3", {"secret-key": "the next password"})
    deploy(values)
    assert s3(1, "-XPUT", "--data-binary", "@-") is None
    shell(block("access confirm").replace(" -it", "") + " --yes")
    put()
    check(1)


@procedure
def manifests_in_ipv6_keep_the_majority_and_get_a_value_disk() -> None:
    """Catches: a change that stops a pod beside one that is down; steps for a value disk that do not work."""
    kubelet.network.use(IPV6)
    objects = manifests()
    spec = objects["StatefulSet/kvnode"]["spec"]
    (container,) = spec["template"]["spec"]["containers"]
    apply(*objects.values())
    wait_for_rollout()
    put()
    loop = re.search(r"^#     for .*?^#     done$", (DEPLOY / "kubernetes.yaml").read_text(), re.DOTALL | re.MULTILINE)
    assert loop and re.sub(r"(?m)^#     ", "", loop[0]) == block(RESTART).strip()

    with replacing(1, 2, 3):
        disconnect(1)
        container["image"] = "kvnode:next"
        apply(*objects.values())
        wait_for_controller()
        assert ready() == ["kvnode-2", "kvnode-3"]
        kubelet.network.connect(1, True)
        check()
        follow(RESTART)
    check()

    # The steps under "Without Helm".
    mount = {"name": "values-d1", "mountPath": "/mnt/kvnode/d1"}
    spec["volumeClaimTemplates"].append(spec["volumeClaimTemplates"][0] | {"metadata": {"name": mount["name"]}})
    container["volumeMounts"].append(mount)
    container["env"].append({"name": "KVNODE_VALUE_DIRS", "value": "/mnt/kvnode/d1/values"})
    first = spec["template"]["spec"]["initContainers"]
    command = block("mkdir -p").split()
    first.append(first[0] | {"name": "value-dirs", "command": command, "volumeMounts": [mount]})
    with replacing(1, 2, 3):
        follow(ORPHAN)
        apply(*objects.values())
        follow(RESTART)
    check()
    check_disks(1)


@procedure
def manifests_name_what_is_missing_and_restore_a_backup() -> None:
    """Catches: a path or a mode in kubernetes.yaml that does not fit; a pod that waits without a reason."""
    objects = manifests()
    job = objects["CronJob/kvnode-backup"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    job["volumes"].append({"name": "target", "persistentVolumeClaim": {"claimName": "backups"}})
    job["containers"][0]["volumeMounts"].append({"name": "target", "mountPath": "/backup"})
    files = re.findall(r"^#(KVADMIN_\w+_FILE)=(.*)", (DEPLOY / "backup.env.example").read_text(), re.MULTILINE)
    set_secret("kvnode-backup", dict(files, KVADMIN_BACKUP_TARGET=BACKUP["target"]))

    kubectl("patch secret kvnode-s3 --patch-file=/dev/stdin", "data: {cluster-secret: null}")
    kubelet.pods.clear()
    apply(*objects.values())
    remedy = "exits with 2: Nodes without TLS need cluster-secret"
    wait_until("pod 1 names the remedy", lambda: "kvnode-1" in kubelet.pods and remedy in pod(1).log.read_text())
    shell(next(line for line in pod(1).log.read_text().splitlines() if line.startswith("kubectl")))
    wait_for_rollout()
    put()
    check()
    check_listening("0.0.0.0:7400")
    set_up_backups()

    # The steps under "Without Helm".
    restore()
    join = "--join=kvnode-1.kvnode:7400,kvnode-2.kvnode:7400,kvnode-3.kvnode:7400"
    for replicas, flags in (1, []), (3, [join]):
        objects = manifests()
        spec = objects["StatefulSet/kvnode"]["spec"]
        spec["replicas"] = replicas
        spec["template"]["spec"]["containers"][0]["args"][-1:] = flags
        apply(*objects.values())
        check(replicas)
    with replacing(1, 2, 3):
        follow(RESTART)
    check()


def define_monitoring_kinds() -> None:
    """Defines the kinds of the Prometheus Operator, without their schemas."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind in "PodMonitor", "PrometheusRule":
        names = {"kind": kind, "plural": f"{kind.lower()}s"}
        versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
        apply(
            {
                "apiVersion": "apiextensions.k8s.io/v1",
                "kind": "CustomResourceDefinition",
                "metadata": {"name": f"{names['plural']}.monitoring.coreos.com"},
                "spec": {"group": "monitoring.coreos.com", "scope": "Namespaced", "names": names, "versions": versions},
            }
        )
    kubectl("wait --for=condition=Established customresourcedefinitions --all")


TESTS = [
    first_steps_and_upgrades_keep_the_majority,
    key_and_cluster_secret_are_replaced_while_the_nodes_run,
    tls_is_turned_on_renewed_shared_and_turned_off,
    value_disks_are_added_and_volumes_enlarged,
    pod_that_is_lost_while_a_disk_is_added_returns,
    three_nodes_with_everything_in_ipv6_survive_lost_volumes_and_restore_a_backup,
    one_node_with_both_families_grows_survives_a_rollback_and_shrinks,
    backup_in_object_storage_is_restored_with_a_new_cluster_secret,
    restored_store_on_hold_is_confirmed,
    manifests_in_ipv6_keep_the_majority_and_get_a_value_disk,
    manifests_name_what_is_missing_and_restore_a_backup,
]
chosen = [test for test in TESTS if any(part in test.__name__ for part in sys.argv[2:] or [""])]
assert chosen, "no test has such a name"
start_kubernetes()
define_monitoring_kinds()
Path("deploy").symlink_to(DEPLOY)
kubelet = Kubelet(PROGRAMS)
try:
    run_tests(*chosen)
except BaseException:
    print(kubectl("get pods,persistentvolumeclaims"), kubectl("get events --field-selector=type=Warning")[-2000:])
    logs = sorted(Path("/run").glob("*/pod-*.log"), key=lambda log: log.stat().st_mtime)
    print(run("tail", "-n", "12", *logs[-4:]))
    raise
