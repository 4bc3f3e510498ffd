"""Stands in for the scheduler, the storage driver and the kubelet: runs the pods that the real controllers create.

Each pod has its own network, and each container a read-only root. The image consists of this machine's /usr and the two
programs. It runs only inside the namespaces of `run`.
"""

import http.client
import os
import re
import shlex
import shutil
import subprocess
import tempfile
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path

from chart import NAMESPACE, Json, attempt, run
from control import CORE, UNVERIFIED, apply, call, is_ready, listed, secret

IMAGE_VARIABLES = {"PATH": "/programs:/usr/sbin:/usr/bin:/sbin:/bin", "KVNODE_DATA_DIR": "/var/lib/kvnode"}
IMAGE_USER = 740
SHARED_PATHS = ("/usr", "/bin", "/lib", "/lib64", "/dev", "/proc", "/etc/hosts", "/etc/ssl/certs")
CLIENT_HOST = f"kvnode-client.{NAMESPACE}.svc"
# Number of the network of jobs. Those of the nodes are 1 to 3.
JOB = 4
IPV4, IPV6 = "10.74.0.{}/24", "fd74::{}/64"
# Has a script for each running pod, which executes its arguments in the container.
ENTRANCES = Path("/run/entrances")
POLL_SECONDS = 0.3


def new_folder() -> Path:
    folder = Path(tempfile.mkdtemp(dir="/run"))
    folder.chmod(0o755)
    return folder


def host(number: int) -> str:
    return f"kvnode-{number}.kvnode.{NAMESPACE}.svc"


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\$|\$\((\w+)\)", lambda name: variables[name[1]] if name[1] else "$", text)


def in_background(work: Callable[[], None]) -> None:
    """Runs the work in a thread, whose failure ends the tests."""

    def guarded() -> None:
        try:
            work()
        except BaseException:
            traceback.print_exc()
            os._exit(1)

    threading.Thread(target=guarded, daemon=True).start()


def ip(line: str) -> None:
    run("ip", *line.split())


class Network:
    """A bridge with a network namespace for each pod, and the names of the Services."""

    def __init__(self) -> None:
        ip("link add name hub address 02:00:00:00:00:74 type bridge")
        ip("link set dev hub up")
        for number in range(1, JOB + 1):
            ip(f"netns add pod{number}")
            ip(f"link add name port{number} type veth peer name eth0 netns pod{number}")
            ip(f"link set dev port{number} master hub up")
            ip(f"-n pod{number} link set dev eth0 up")
            ip(f"-n pod{number} link set dev lo up")
        Path("/run/hosts").touch()
        run("mount", "--bind", "/run/hosts", "/etc/hosts")
        self.use(IPV4)

    def use(self, *families: str) -> None:
        """Gives each pod an address of each family. As in Kubernetes, names have only those of the first."""
        self.families = families
        devices = {number: (f"-n pod{number}", "eth0") for number in range(1, JOB + 1)} | {254: ("", "hub")}
        for number, (namespace, device) in devices.items():
            ip(f"{namespace} address flush dev {device} scope global")
            for family in families:
                ip(f"{namespace} address add {family.format(number)} dev {device} {'nodad' * (family == IPV6)}")
        lines = ["127.0.0.1 localhost", f"{self.addresses(1)[0]} {CLIENT_HOST}"]
        lines += [f"{self.addresses(n)[0]} {host(n)} kvnode-{n}.kvnode" for n in (1, 2, 3)]
        Path("/run/hosts").write_text("\n".join(lines) + "\n")

    def addresses(self, number: int) -> list[str]:
        return [family.format(number).partition("/")[0] for family in self.families]

    def connect(self, number: int, is_connected: bool) -> None:
        ip(f"link set dev port{number} {'up' if is_connected else 'down'}")


class NotYet(Exception):
    """A pod cannot start, and Kubernetes would try again."""


class Pod:
    """One pod, from its start to its deletion."""

    def __init__(self, kubelet: "Kubelet", pod: Json) -> None:
        self.kubelet = kubelet
        self.name: str = pod["metadata"]["name"]
        self.uid: str = pod["metadata"]["uid"]
        self.spec: Json = pod["spec"]
        (self.container,) = self.spec["containers"]
        self.number = int(pod["metadata"].get("labels", {}).get("apps.kubernetes.io/pod-index", JOB))
        self.addresses = kubelet.network.addresses(self.number)
        self.log = new_folder() / f"pod-{self.name}.log"
        self.log.touch()
        self.is_deleted = threading.Event()
        self.folders: dict[str, Path] = {}
        self.roots: dict[str, Path] = {}
        self.status: Json = {}

    def live(self) -> None:
        while not self.is_deleted.is_set():
            try:
                self.start_container()
            except NotYet as reason:
                with self.log.open("a") as log:
                    print(reason, file=log)
            else:
                self.watch_container()
                if self.spec["restartPolicy"] == "Never":
                    self.is_deleted.wait()
            self.is_deleted.wait(1)
        (ENTRANCES / self.name).unlink(missing_ok=True)
        call("DELETE", f"{CORE}/pods/{self.name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def start_container(self) -> None:
        for volume in self.spec["volumes"]:
            self.provide(volume)
        if self.container["name"] not in self.roots:
            for container in self.spec.get("initContainers", []):
                if (ended := attempt(*self.entrance(container), *container["command"])).returncode != 0:
                    raise NotYet(f"{container['name']} exits with {ended.returncode}: {ended.stderr}")
        entrance = self.entrance(self.container)
        variables = self.variables(self.container)
        words = self.container.get("command", ["kvnode"]) + self.container.get("args", [])
        with self.log.open("a") as log:
            command = entrance + [expand(word, variables) for word in words]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        script = ENTRANCES / f"{self.name}.new"
        script.write_text(f'exec {shlex.join(entrance)} "$@"\n')
        script.rename(ENTRANCES / self.name)

    def watch_container(self) -> None:
        """Reports the state of the container until it has ended."""
        probe = self.container.get("readinessProbe")
        ready_until = 0.0
        while self.process.poll() is None and not self.is_deleted.wait(POLL_SECONDS):
            if probe and self.passes("readinessProbe"):
                ready_until = time.monotonic() + probe["periodSeconds"] * (probe["failureThreshold"] - 1)
            self.report("Running", time.monotonic() < ready_until, {"running": {}})
            for volume in self.spec["volumes"]:
                if "secret" in volume and self.kubelet.has_changed(self.uid, volume["secret"]["secretName"]):
                    self.provide(volume)
        self.process.terminate()
        code = self.process.wait(self.spec["terminationGracePeriodSeconds"])
        is_final = self.spec["restartPolicy"] == "Never"
        phase = "Running" if not is_final else "Failed" if code else "Succeeded"
        self.report(phase, False, {"terminated": {"exitCode": code}})

    def report(self, phase: str, is_ready: bool, state: Json) -> None:
        container = {"name": self.container["name"], "image": self.container["image"], "imageID": "", "restartCount": 0}
        status = {
            "phase": phase,
            "podIP": self.addresses[0],
            "podIPs": [{"ip": address} for address in self.addresses],
            "conditions": [{"type": "Ready", "status": str(is_ready)}],
            "containerStatuses": [container | {"ready": is_ready, "state": state}],
        }
        if status != self.status and not self.is_deleted.is_set():
            call("PATCH", f"{CORE}/pods/{self.name}/status", {"status": status})
            self.status = status

    def provide(self, volume: Json) -> None:
        name, group = volume["name"], self.spec["securityContext"]["fsGroup"]
        if name not in self.folders:
            claim = volume.get("persistentVolumeClaim")
            self.folders[name] = self.kubelet.folder_of(claim["claimName"]) if claim else new_folder()
            if "emptyDir" in volume:
                self.folders[name].chmod(0o777)
        if source := volume.get("secret"):
            data = secret(source["secretName"])
            for item in source.get("items") or [{"key": key, "path": key} for key in data]:
                if item["key"] in data:
                    file = self.folders[name] / ".new"
                    file.write_text(data[item["key"]])
                    os.chown(file, 0, group)
                    file.chmod(source["defaultMode"])
                    file.rename(file.with_name(item["path"]))
                elif not source.get("optional") and not self.roots:
                    raise NotYet(f"the Secret {source['secretName']} lacks {item['key']}")

    def entrance(self, container: Json) -> list[str]:
        """Returns the start of a command that runs in the container."""
        variables = [f"{name}={value}" for name, value in self.variables(container).items()]
        if container["name"] not in self.roots:
            self.roots[container["name"]] = self.create_root(container)
        context = self.spec["securityContext"]
        ids = (str(context.get(field, IMAGE_USER)) for field in ("runAsUser", "runAsGroup"))
        user = [f"--userspec={':'.join(ids)}", f"--groups={context['fsGroup']}"]
        root = str(self.roots[container["name"]])
        return ["nsenter", f"--net=/run/netns/pod{self.number}", "env", "-i", *variables, "chroot", *user, root]

    def create_root(self, container: Json) -> Path:
        root = new_folder()
        mounts = {path: Path(path) for path in SHARED_PATHS}
        mounts |= {f"/programs/{name}": self.kubelet.programs / name for name in ("kvnode", "kvadmin")}
        mounts |= {mount["mountPath"]: self.folders[mount["name"]] for mount in container["volumeMounts"]}
        for path, source in mounts.items():
            target = root / path[1:]
            target.parent.mkdir(parents=True, exist_ok=True)
            if source.exists():
                target.mkdir() if source.is_dir() else target.touch()
                run("mount", "--rbind", source, target)
        return root

    def variables(self, container: Json) -> dict[str, str]:
        variables: dict[str, str] = {}
        for source in container.get("envFrom", []):
            variables |= secret(source["secretRef"]["name"])
        fields = {
            "metadata.labels['apps.kubernetes.io/pod-index']": str(self.number),
            "metadata.name": self.name,
            "metadata.namespace": NAMESPACE,
            "status.podIPs": ",".join(self.addresses),
        }
        for variable in container.get("env", []):
            if "value" in variable:
                variables[variable["name"]] = expand(variable["value"], variables)
            elif field := variable["valueFrom"].get("fieldRef"):
                variables[variable["name"]] = fields[field["fieldPath"]]
            elif (source := variable["valueFrom"]["secretKeyRef"])["key"] in (data := secret(source["name"])):
                variables[variable["name"]] = data[source["key"]]
            elif not source.get("optional"):
                raise NotYet(f"the Secret {source['name']} lacks {source['key']}")
        return IMAGE_VARIABLES | variables

    def passes(self, probe: str) -> bool:
        """Like Kubernetes, this asks the first address of the pod, and checks no certificate."""
        request, timeout = self.container[probe]["httpGet"], self.container["readinessProbe"]["timeoutSeconds"]
        (port,) = (port["containerPort"] for port in self.container["ports"] if port["name"] == request["port"])
        connection = http.client.HTTPConnection(self.addresses[0], port, timeout=timeout)
        if request["scheme"] == "HTTPS":
            connection = http.client.HTTPSConnection(self.addresses[0], port, timeout=timeout, context=UNVERIFIED)
        try:
            connection.request("GET", request["path"])
            return connection.getresponse().status == 200
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()


class Kubelet:
    """One machine that takes all pods. It ignores their affinity and resources."""

    def __init__(self, programs: Path) -> None:
        self.programs = programs
        self.network = Network()
        # The newest pod of each name.
        self.pods: dict[str, Pod] = {}
        # For each deleted pod of a node: its name, and the number of pods that stayed ready.
        self.stops: list[tuple[str, int]] = []
        self.secrets: dict[str, Json] = {}
        self.seen_secrets: dict[tuple[str, str], Json | None] = {}
        default = {"name": "ssd", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
        storage = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "test/tmpfs"}
        apply(
            {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "machine"}},
            *(
                storage | {"metadata": metadata, "allowVolumeExpansion": True}
                for metadata in (default, {"name": "hdd"})
            ),
        )
        self.serve_exec()
        in_background(self.work)

    def serve_exec(self) -> None:
        """Puts a `kubectl` into PATH whose `exec` enters the containers, and which passes all else to the real one."""
        ENTRANCES.mkdir()
        script = ENTRANCES / "kubectl"
        script.write_text(f"""#!/bin/sh
            [ "$1 $2 $3" != "-n {NAMESPACE} exec" ] || shift 2
            [ "$1" = exec ] || exec {shutil.which("kubectl")} "$@"
            pod=$2
            shift 3
            exec sh "{ENTRANCES}/$pod" "$@"
        """)
        script.chmod(0o755)
        os.environ["PATH"] = f"{ENTRANCES}:{self.programs}:{os.environ['PATH']}"

    def work(self) -> None:
        while True:
            pods, claims, self.secrets = listed("pods"), listed("persistentvolumeclaims"), listed("secrets")
            for claim in claims.values():
                self.provision(claim)
            for name, pod in pods.items():
                if "nodeName" not in pod["spec"]:
                    self.schedule(pod, claims)
                    continue
                if name not in self.pods or self.pods[name].uid != pod["metadata"]["uid"]:
                    self.pods[name] = Pod(self, pod)
                    in_background(self.pods[name].live)
                if "deletionTimestamp" in pod["metadata"] and not self.pods[name].is_deleted.is_set():
                    if self.pods[name].number != JOB:
                        self.stops.append((name, sum(map(is_ready, pods.values()))))
                    self.pods[name].is_deleted.set()
            time.sleep(POLL_SECONDS)

    def has_changed(self, uid: str, name: str) -> bool:
        """Returns true if the Secret differs from that at the pod's last call."""
        now = self.secrets.get(name)
        before, self.seen_secrets[uid, name] = self.seen_secrets.get((uid, name)), now
        return now != before

    def provision(self, claim: Json) -> None:
        metadata, spec = claim["metadata"], claim["spec"]
        folder = Path("/run/volumes", metadata["uid"])
        if folder.exists():
            return
        folder.mkdir(parents=True)
        # The mode is that of kind and k3s.
        run("mount", "-t", "tmpfs", "-o", f"size=4g,mode=2777,gid={IMAGE_USER}", metadata["name"], folder)
        (folder / "lost+found").mkdir(0o700)
        volume = {field: spec[field] for field in ("accessModes", "storageClassName")} | {
            "capacity": spec["resources"]["requests"],
            "claimRef": {field: metadata[field] for field in ("namespace", "name", "uid")},
            "hostPath": {"path": str(folder)},
        }
        call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": metadata["uid"]}, "spec": volume})

    def folder_of(self, claim: str) -> Path:
        return Path("/run/volumes", listed("persistentvolumeclaims")[claim]["metadata"]["uid"])

    def schedule(self, pod: Json, claims: dict[str, Json]) -> None:
        for volume in pod["spec"]["volumes"]:
            if source := volume.get("persistentVolumeClaim"):
                claim = claims.get(source["claimName"])
                if not claim or "deletionTimestamp" in claim["metadata"] or claim["status"]["phase"] != "Bound":
                    return
        metadata = {field: pod["metadata"][field] for field in ("name", "uid")}
        call("POST", f"{CORE}/pods/{metadata['name']}/binding", {"metadata": metadata, "target": {"name": "machine"}})
