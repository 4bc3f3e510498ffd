"""Trial of the alert `KvnodeFeed`, with a real Prometheus and the rules that kvnode ships."""

import json
from collections.abc import Iterator
from pathlib import Path

from results import Result, Setup, at_least, none_of, wait_for
from servers import Nodes, Shell
from system import HOST, until
from writers import Writers

RULES = Path(__file__).parents[2] / "deploy/prometheus/alerts.yaml"
ALERT_SECONDS_MAX = 30 * 60
LAG = 'kvnode_feed_lag_seconds{[^}]*feed="dead"'


def dead_consumer_raises_the_alert(setup: Setup) -> Iterator[Result]:
    """One of two consumers is killed. The alert takes over 15 minutes, so a smaller scale only sees the lag grow."""
    with Nodes(setup, 3) as nodes, Shell(setup, nodes) as shell:
        port = shell.port()
        scrape = {"job_name": "kvnode", "static_configs": [{"targets": [f"{HOST}:{at}" for at in nodes.metrics_ports]}]}
        intervals = {"scrape_interval": "5s", "evaluation_interval": "5s"}
        settings = {"global": intervals, "rule_files": [str(RULES)], "scrape_configs": [scrape]}
        shell.path("prometheus.yml").write_text(json.dumps(settings))
        shell.background(f"prometheus --config.file=prometheus.yml --web.listen-address={HOST}:{port}")
        until("Prometheus", nodes.page, port, "/-/ready")

        def alerts() -> list[dict[str, str]]:
            found = json.loads(nodes.page(port, "/api/v1/alerts"))["data"]["alerts"]
            return [one["labels"] for one in found if one["state"] == "firing" and "Feed" in one["labels"]["alertname"]]

        for name in "alive", "dead":
            nodes.admin("feed", "add", name, "--prefix", "bench/")
            consumer = shell.background(f"kvadmin feed run {name} -- sh -c 'cat >>{name}'")
        with Writers(nodes) as writers:
            wait_for("the consumers", lambda: shell.path("alive").exists() and shell.path("dead").exists())
            shell.kill(consumer)
            writers.wait_for(len(writers.acknowledged) + 100)
        yield Result("seconds until a lag of 30 s", f"{wait_for('the lag', lambda: nodes.total(LAG) >= 30, 90):.0f}")
        yield none_of("early alerts", alerts())
        if setup.scale >= 1:
            yield at_least("minutes until the alert", wait_for("the alert", alerts, ALERT_SECONDS_MAX) / 60, 14)
            yield none_of("alerts for the living consumer", [one for one in alerts() if "alive" in one.values()])
            shell.start_again(consumer)
            yield Result(
                "seconds from its restart to the alert's end", f"{wait_for('no alert', lambda: not alerts()):.0f}"
            )
