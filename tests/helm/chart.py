"""Calls Helm and other programs."""

import json
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import yaml

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
CHART = DEPLOY / "helm/kvnode"
NAMESPACE = "test"
Json = dict[str, Any]


def attempt(*command: str | Path, given: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, input=given, capture_output=True, text=True, timeout=300)


def run(*command: str | Path, given: str = "") -> str:
    ended = attempt(*command, given=given)
    assert ended.returncode == 0, f"{command} exits with {ended.returncode}: {ended.stdout}{ended.stderr}"
    return ended.stdout


def helm(values: Json, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    return attempt("helm", *arguments, "--namespace", NAMESPACE, "--values", "-", given=json.dumps(values))


def succeeds(ended: subprocess.CompletedProcess[str]) -> str:
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout


def fails(ended: subprocess.CompletedProcess[str], text: str) -> None:
    assert ended.returncode != 0 and text in ended.stderr, f"no failure with {text!r}: {ended.stderr}"


def parse(text: str) -> dict[str, Json]:
    """Returns objects by their kind and name, such as `Service/kvnode`."""
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in yaml.safe_load_all(text) if one}


def render(values: Json, chart: Path = CHART) -> dict[str, Json]:
    """Returns the objects of the release `kvnode`."""
    return parse(succeeds(helm(values, "template", "kvnode", chart)))


def manifests() -> dict[str, Json]:
    """Returns the objects of the files that need no Helm."""
    return parse("---\n".join((DEPLOY / name).read_text() for name in ("kubernetes.yaml", "kubernetes-backup.yaml")))


def wait_until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not holds():
        assert time.monotonic() < deadline, f"waited in vain until {what}"
        time.sleep(0.2)


def run_tests(*tests: Callable[[], None]) -> None:
    for test in tests:
        began = time.monotonic()
        test()
        print(f"ok: {test.__name__} ({time.monotonic() - began:.0f} s)", flush=True)


EVERYTHING: Json = {
    "image": {"repository": "registry.example/kvnode", "tag": "1", "pullSecrets": ["pull"]},
    "s3": {"secret": "key", "buckets": ["shop", "logs"]},
    "tls": {"secret": "tls"},
    "storage": {"size": "1Ti", "storageClass": "ssd"},
    "valueDisks": [{"name": "d1", "size": "4Ti", "storageClass": "hdd"}, {"name": "d2", "size": "4Ti"}],
    "settings": {"limits": {"multipart_uploads_max": 1000000}, "cold.disk_percent": 0, "web": {"browser": False}},
    "envSecret": "variables",
    "extraVolumes": [{"name": "extra", "secret": {"secretName": "variables"}}],
    "extraVolumeMounts": [{"name": "extra", "mountPath": "/etc/extra"}],
    "service": {"type": "NodePort", "annotations": {"a": "b"}, "hosts": ["s3.example"]},
    "backup": {
        "target": "/backup/kvnode",
        "claim": "backups",
        "envSecret": "variables",
        "keep": {"last": 1, "daily": 7},
    },
    "monitoring": {"podMonitor": True, "alerts": True, "dashboard": True, "labels": {"release": "prometheus"}},
    "nodeSelector": {"disk": "ssd"},
    "tolerations": [{"key": "storage", "operator": "Exists"}],
    "topologySpreadConstraints": [
        {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": {}}
    ],
    "priorityClassName": "system-cluster-critical",
    "serviceAccountName": "default",
    "podAnnotations": {"a": "b"},
}
VARIANTS: list[Json] = [
    {},
    EVERYTHING,
    {"nodes": 1, "oneNodePerMachine": False, "backup": {"target": "s3://bucket/path"}},
    {"nodes": 1, "resizeTo": 3, "monitoring": {"podMonitor": True}, "backup": {"target": "s3://b", "encrypt": False}},
    {"resizeTo": 1, "tls": {"secret": "tls", "shared": True}},
]
