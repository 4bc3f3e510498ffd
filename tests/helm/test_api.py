"""The checks of the chart, with the real API server and controllers of Kubernetes. No machine runs the pods."""

import json
import re
from pathlib import Path

from chart import (
    DEPLOY,
    NAMESPACE,
    VARIANTS,
    Json,
    attempt,
    fails,
    manifests,
    render,
    run,
    run_tests,
    succeeds,
    wait_until,
)
from control import kubectl, overriding, secret, start_kubernetes, upgrade


def wait_for_pods(count: int) -> None:
    names = [f"pod/kvnode-{number + 1}" for number in range(count)]
    wait_until(f"there are {count} pods", lambda: kubectl("get pods -o name").split() == names)


def uninstall() -> None:
    run("helm", "uninstall", "--namespace", NAMESPACE, "kvnode")
    wait_for_pods(0)


def set_readiness(number: int, is_ready: bool, ready_count: int) -> None:
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
    kubectl(f"patch pod kvnode-{number} --subresource=status --patch-file=/dev/stdin", json.dumps({"status": status}))
    count = "get statefulset kvnode -o jsonpath={.status.readyReplicas}"
    wait_until(f"{ready_count} pods are ready", lambda: int(kubectl(count) or 0) == ready_count)


def make_ready() -> None:
    wait_for_pods(3)
    for number in 1, 2, 3:
        set_readiness(number, True, number)


def each_variant_is_valid_and_restricted() -> None:
    """Catches: an unknown field; a pod that the security level `restricted` refuses."""
    for variant in [manifests(), *map(render, VARIANTS)]:
        # The definitions of the Prometheus Operator are not installed.
        objects = [one for one in variant.values() if not one["apiVersion"].startswith("monitoring.")]
        for job in [one["spec"]["jobTemplate"]["spec"] for one in objects if one["kind"] == "CronJob"]:
            objects.append(
                {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "job"}, "spec": job["template"]["spec"]}
            )
        items = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
        kubectl("create --dry-run=server --validate=strict --warnings-as-errors -f -", items)


def type_in(text: str, pattern: str) -> str:
    """Runs the indented commands of a message that match the pattern."""
    commands = re.findall(r"^    (\S(?:.*[|\\]\n)*.*)", text, re.MULTILINE)
    chosen = [command for command in commands if re.search(pattern, command)]
    assert chosen, text
    return run("sh", "-ec", "\n".join(chosen))


def stored(name: str, key: str) -> str:
    return secret(name)[key]


def missing_secrets_are_named_with_commands_that_work() -> None:
    """Catches: pods that wait without a reason; a command that fails, shows the cluster secret, or overwrites a key."""
    notes = succeeds(upgrade({}))
    make_ready()
    type_in(notes, "create secret")
    assert re.fullmatch("[0-9a-f]{64}", stored("kvnode-s3", "cluster-secret"))
    assert type_in(notes, "get secret") == f"access-key: app\nsecret-key: {stored('kvnode-s3', 'secret-key')}\n"

    kubectl("patch secret kvnode-s3 --patch-file=/dev/stdin", "data: {cluster-secret: null}")
    fails(refused := upgrade({}), "has no cluster-secret")
    type_in(refused.stderr, "patch secret")
    assert re.fullmatch("[0-9a-f]{64}", stored("kvnode-s3", "cluster-secret"))

    kubectl("patch secret kvnode-s3 --patch-file=/dev/stdin", "data: {cluster-secret: null}")
    check = manifests()["StatefulSet/kvnode"]["spec"]["template"]["spec"]["initContainers"][-1]
    run("sh", "-ec", f"{attempt(*check['command']).stderr.splitlines()[-1]} --namespace {NAMESPACE}")
    assert re.fullmatch("[0-9a-f]{64}", stored("kvnode-s3", "cluster-secret"))

    backup: Json = {"target": "s3://bucket"}
    kubectl("create secret generic kvnode-backup-files --from-literal=token=t")
    assert "Backups are not encrypted" in succeeds(upgrade({"backup": backup | {"encrypt": False}}))
    fails(refused := upgrade({"backup": backup}), "set backup.encrypt=false")
    type_in(refused.stderr, "backup.key")
    type_in(succeeds(upgrade({"backup": backup})), "openssl rand -hex 32 >")
    assert stored("kvnode-backup-files", "key") == Path("backup.key").read_text()

    # As a chart has left it that had no cluster secret.
    kubectl("set env statefulset/kvnode KVNODE_SECRET_FILE-")
    fails(upgrade({}), "--replicas=0")
    uninstall()
    kubectl("delete secrets,persistentvolumeclaims --all")


def dangerous_upgrades_are_refused_and_volumes_stay() -> None:
    """Catches: a second, empty cluster beside a single node; a lost majority; volumes that go with the release."""
    succeeds(upgrade({"nodes": 1}))
    wait_for_pods(1)
    fails(upgrade({"nodes": 3}), "set resizeTo=3")
    # As a tool does that only renders the chart.
    rendered = json.dumps(render({"nodes": 3})["StatefulSet/kvnode"])
    fails(attempt("kubectl", "replace", "-f", "-", given=rendered), "Forbidden")
    uninstall()
    fails(upgrade({"nodes": 3}), "only node 1 has a volume")

    grown: Json = {"nodes": 1, "resizeTo": 3}
    succeeds(upgrade({"nodes": 1}))
    fails(upgrade(grown | {"tls": {"secret": "tls"}}), "--replicas=0")
    succeeds(upgrade(grown))
    wait_for_pods(3)
    fails(upgrade({"nodes": 1}), "Set resizeTo=3 to keep them")
    with_disk = grown | {"valueDisks": [{"name": "d1", "size": "1Ti"}]}
    fails(upgrade(with_disk), "--cascade=orphan")
    fails(upgrade(grown | {"storage": {"size": "30Gi"}}), "--cascade=orphan")
    kubectl("delete statefulset kvnode --cascade=orphan")
    fails(refused := upgrade(with_disk), "not ready: kvnode-1, kvnode-2, kvnode-3.")
    succeeds(upgrade(overriding(with_disk, refused.stderr)))
    uninstall()

    succeeds(upgrade(grown))
    wait_for_pods(3)
    grown["tls"] = {"secret": "tls"}
    fails(upgrade(grown), "--replicas=0")
    kubectl("scale statefulset kvnode --replicas=0")
    wait_for_pods(0)
    succeeds(upgrade(grown))
    make_ready()
    fails(upgrade(grown | {"resizeTo": 1}), "remove-node")
    for number in 3, 2:
        set_readiness(number, False, number - 1)
    set_readiness(1, False, 0)
    fails(upgrade(grown | {"resizeTo": 1}), "not ready: kvnode-1.")
    set_readiness(1, True, 1)
    succeeds(upgrade(grown | {"resizeTo": 1}))
    wait_for_pods(1)
    uninstall()
    claims = json.loads(kubectl("get persistentvolumeclaims data-kvnode-1 data-kvnode-2 data-kvnode-3 -o json"))
    assert not any({"ownerReferences", "deletionTimestamp"} & set(claim["metadata"]) for claim in claims["items"])


def manifest_ends_the_rolling_updates_of_an_existing_stateful_set() -> None:
    """Catches: a default of the former strategy that stays, so that Kubernetes refuses the file."""
    former = manifests()["StatefulSet/kvnode"]
    del former["spec"]["updateStrategy"]
    for command in "apply", "apply --server-side":
        kubectl(f"{command} -f -", json.dumps(former))
        if "server-side" in command:
            # There, a null removes only a field that the same manager has set.
            patch = "spec: {updateStrategy: {type: OnDelete, rollingUpdate: null}}"
            kubectl("patch statefulset kvnode --patch-file=/dev/stdin", patch)
        kubectl(f"{command} -f {DEPLOY}/kubernetes.yaml")
        assert kubectl("get statefulset kvnode -o jsonpath={.spec.updateStrategy.type}") == "OnDelete"
        kubectl(f"delete -f {DEPLOY}/kubernetes.yaml")


start_kubernetes()
run_tests(
    each_variant_is_valid_and_restricted,
    missing_secrets_are_named_with_commands_that_work,
    dangerous_upgrades_are_refused_and_volumes_stay,
    manifest_ends_the_rolling_updates_of_an_existing_stateful_set,
)
