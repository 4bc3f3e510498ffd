"""The real API server and controllers of Kubernetes. They run only inside the namespaces of `run`."""

import http.client
import json
import os
import re
import ssl
import subprocess
from base64 import b64decode
from pathlib import Path

from chart import CHART, NAMESPACE, Json, attempt, helm, run, wait_until

FOLDER = Path("/run/kubernetes")
CORE = f"/api/v1/namespaces/{NAMESPACE}"
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname = False
UNVERIFIED.verify_mode = ssl.CERT_NONE


def kubectl(line: str, given: str = "") -> str:
    return run("kubectl", *line.split(), given=given)


def apply(*objects: Json) -> None:
    kubectl("apply -f -", json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def call(method: str, path: str, body: Json | None = None) -> Json:
    """Sends a request without starting kubectl. Returns an empty object if its target is missing or has changed."""
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    connection = http.client.HTTPSConnection("127.0.0.1", 6443, context=UNVERIFIED, timeout=60)
    try:
        headers = {"authorization": "Bearer test", "content-type": kind}
        connection.request(method, path, json.dumps(body) if body else None, headers)
        reply = connection.getresponse()
        answer: Json = json.load(reply)
    finally:
        connection.close()
    assert reply.status < 300 or reply.status in (404, 409), answer
    return answer if reply.status < 300 else {}


def listed(kind: str) -> dict[str, Json]:
    return {one["metadata"]["name"]: one for one in call("GET", f"{CORE}/{kind}")["items"]}


def secret(name: str) -> dict[str, str]:
    data = call("GET", f"{CORE}/secrets/{name}").get("data", {})
    return {key: b64decode(value).decode() for key, value in data.items()}


def set_secret(name: str, data: dict[str, str]) -> None:
    """Creates the Secret, or changes these keys of it."""
    if not call("PATCH", f"{CORE}/secrets/{name}", {"stringData": data}):
        call("POST", f"{CORE}/secrets", {"metadata": {"name": name}, "stringData": data})


def is_ready(pod: Json) -> bool:
    states = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", [])}
    return states.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def upgrade(values: Json) -> subprocess.CompletedProcess[str]:
    return helm(values, "upgrade", "--install", "kvnode", CHART)


def overriding(values: Json, refusal: str) -> Json:
    """Adds the value that the refusal of an upgrade beside an unready pod names."""
    named = re.search(r"--set (\w+)=(\d+)", refusal)
    assert named, refusal
    return values | {named[1]: int(named[2])}


def start(line: str) -> None:
    with open(FOLDER / f"{line.split()[0]}.log", "w") as log:
        subprocess.Popen(line.split(), stdout=log, stderr=log)


def start_kubernetes() -> None:
    FOLDER.mkdir()
    os.chdir(FOLDER)
    os.environ.update(HOME=str(FOLDER), KUBECONFIG=str(FOLDER / "config"))
    run("openssl", "genrsa", "-out", "accounts.key", "2048")
    Path("tokens").write_text("test,admin,1,system:masters\n")
    start("etcd --data-dir=etcd")
    start("""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=server --token-auth-file=tokens
        --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --endpoint-reconciler-type=none
        --service-account-issuer=test --service-account-key-file=accounts.key
        --service-account-signing-key-file=accounts.key --service-cluster-ip-range=10.0.0.0/24""")
    kubectl("config set-cluster test --server=https://127.0.0.1:6443 --insecure-skip-tls-verify")
    kubectl("config set-credentials test --token=test")
    kubectl(f"config set-context test --cluster=test --user=test --namespace={NAMESPACE}")
    kubectl("config use-context test")
    try:
        wait_until("the API server is ready", lambda: attempt("kubectl", "get", "--raw=/readyz").returncode == 0)
        # No machine sends heartbeats, so the controller of their life cycle would evict the pods.
        start("""kube-controller-manager --kubeconfig=config --leader-elect=false --secure-port=0
            --controllers=*,-node-lifecycle-controller""")
        kubectl(f"create namespace {NAMESPACE}")
        kubectl(f"label namespace {NAMESPACE} pod-security.kubernetes.io/enforce=restricted")
        wait_until("the controllers work", lambda: listed("serviceaccounts"))
    except AssertionError:
        print(run("tail", *FOLDER.glob("*.log")))
        raise
