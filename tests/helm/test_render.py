"""What Helm alone can check."""

import json
import tempfile
from pathlib import Path

import yaml

from chart import CHART, DEPLOY, EVERYTHING, VARIANTS, Json, fails, helm, render, run, run_tests, succeeds


def each_variant_renders_and_selects_only_nodes() -> None:
    """Catches: a broken template; a generated Secret; clients that reach the backup job; volumes that are deleted."""
    for values in VARIANTS:
        succeeds(helm(values, "lint", "--strict", CHART))
        objects = render(values)
        assert not any(name.startswith("Secret/") for name in objects)
        nodes = objects["StatefulSet/kvnode"]["spec"]
        assert set(nodes["persistentVolumeClaimRetentionPolicy"].values()) == {"Retain"}
        assert ("PodDisruptionBudget/kvnode" in objects) == (nodes["replicas"] == 3)
        for service in "Service/kvnode", "Service/kvnode-client":
            selector = objects[service]["spec"]["selector"].items()
            assert selector <= nodes["template"]["metadata"]["labels"].items()
            if job := objects.get("CronJob/kvnode-backup"):
                assert not selector <= job["spec"]["jobTemplate"]["spec"]["template"]["metadata"]["labels"].items()


def packed_chart_has_the_alerts_and_the_dashboard() -> None:
    """Catches: a copy of these files that is outdated; a link in the archive; Helm's braces in place of Prometheus'."""
    with tempfile.TemporaryDirectory() as folder:
        archive = Path(folder, "kvnode.tgz")
        run(DEPLOY / "helm/pack", archive)
        objects = render(EVERYTHING, archive)
    assert objects["PrometheusRule/kvnode"]["spec"] == yaml.safe_load((DEPLOY / "prometheus/alerts.yaml").read_text())
    dashboard = objects["ConfigMap/kvnode-dashboard"]["data"]["kvnode.json"]
    assert json.loads(dashboard) == json.loads((DEPLOY / "grafana/dashboard.json").read_text())
    assert objects["PodMonitor/kvnode"]["metadata"]["labels"]["release"] == "prometheus"


def wrong_values_are_refused() -> None:
    """Catches: a typing error that is ignored; a secret in a pod's variables; a backup that is silently off."""
    disk = {"name": "d1", "size": "1Ti"}
    cases: list[tuple[Json, str]] = [
        ({"nodes": 2}, "nodes"),
        ({"replicas": 3}, "replicas"),
        ({"storage": {"size": "20GB"}}, "size"),
        ({"s3": {"secretKey": "a password"}}, "secretKey"),
        ({"settings": {"s3": {"secret_key": "a password"}}}, "see the value s3.secret"),
        ({"settings": {"s3.webhook_tokens": "a=b"}}, "envSecret"),
        ({"settings": {"secret_file": "/etc/extra/secret"}}, "use the key cluster-secret"),
        ({"backup": {"target": "s3://bucket", "encrypt": None}}, "encrypt"),
        ({"image": {"repository": "registry:5000/kvnode:0.1.0"}}, "image.tag"),
        ({"tls": {"shared": True}}, "needs tls.secret"),
        ({"valueDisks": [disk, disk]}, "d1 twice"),
        ({"backup": {"target": "/backup/kvnode"}}, "needs backup.claim"),
        ({"backup": {"target": "s3://key:password@bucket"}}, "target"),
        ({"backup": {"target": "s3://bucket", "schedule": "daily"}}, "schedule"),
        ({"backup": {"keep": {"daily": 7}}}, "there would be no backups"),
    ]
    for values, text in cases:
        fails(helm(values, "template", "kvnode", CHART), text)
    render({"settings": None})
    render({"settings": {"secret_file": "/etc/extra/secret"}, "tls": {"secret": "tls"}})
    succeeds(helm({}, "template", "kvnode".ljust(45, "x"), CHART))
    fails(helm({}, "template", "kvnode".ljust(46, "x"), CHART), "at most 45 characters")


run_tests(
    each_variant_renders_and_selects_only_nodes,
    packed_chart_has_the_alerts_and_the_dashboard,
    wrong_values_are_refused,
)
