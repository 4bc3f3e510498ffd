"""Runs rendered pods without Kubernetes: each has its own network, and each container a read-only root.

The image consists of this machine's /usr and the two programs. It runs only inside the namespaces of `run`.
"""

import os
import re
import subprocess
import tempfile
from pathlib import Path

from chart import NAMESPACE, Json, attempt, render, run, wait_until

IMAGE_VARIABLES = {"PATH": "/programs:/usr/sbin:/usr/bin:/sbin:/bin", "KVNODE_DATA_DIR": "/var/lib/kvnode"}
IMAGE_USER = 740
CLIENT_HOST = f"kvnode-client.{NAMESPACE}.svc"
# Number of the network of the backup job. Those of the nodes are 1 to 3.
JOB = 4


def new_folder() -> Path:
    folder = Path(tempfile.mkdtemp(dir="/run"))
    folder.chmod(0o755)
    return folder


def host(number: int) -> str:
    return f"kvnode-{number}.kvnode.{NAMESPACE}.svc"


def address(number: int) -> str:
    return f"10.74.0.{number}"


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\$|\$\((\w+)\)", lambda name: variables[name[1]] if name[1] else "$", text)


def create_network() -> None:
    commands = ["link add name hub type bridge", f"address add {address(254)}/24 dev hub", "link set dev hub up"]
    for number in range(1, JOB + 1):
        commands += [
            f"netns add pod{number}",
            f"link add name port{number} type veth peer name eth0 netns pod{number}",
            f"link set dev port{number} master hub up",
            f"-n pod{number} address add {address(number)}/24 dev eth0",
            f"-n pod{number} link set dev eth0 up",
            f"-n pod{number} link set dev lo up",
        ]
    for command in commands:
        run("ip", *command.split())
    lines = ["127.0.0.1 localhost", f"{address(1)} {CLIENT_HOST}"]
    lines += [f"{address(n)} {host(n)} kvnode-{n}.kvnode" for n in (1, 2, 3)]
    Path("/run/hosts").write_text("\n".join(lines) + "\n")
    run("mount", "--bind", "/run/hosts", "/etc/hosts")


class Volumes:
    """The Secrets and the volume claims of a namespace."""

    def __init__(self) -> None:
        self.secrets: dict[str, dict[str, str]] = {}
        self.claims: dict[str, Path] = {}

    def claim(self, name: str, group: int) -> Path:
        if name not in self.claims:
            self.claims[name] = new_folder()
            # The mode is that of kind and k3s.
            run("mount", "-t", "tmpfs", "-o", f"size=4g,mode=2777,gid={group}", name, self.claims[name])
            (self.claims[name] / "lost+found").mkdir(0o700)
        return self.claims[name]

    def provide(self, volume: Json, group: int) -> Path:
        if claim := volume.get("persistentVolumeClaim"):
            return self.claim(claim["claimName"], group)
        folder = new_folder()
        if "emptyDir" in volume:
            folder.chmod(0o777)
            return folder
        source = volume["secret"]
        secret = self.secrets.get(source["secretName"], {})
        for item in source.get("items") or [{"key": key, "path": key} for key in secret]:
            if source.get("optional") and item["key"] not in secret:
                continue
            file = folder / item["path"]
            file.write_text(secret[item["key"]])
            os.chown(file, 0, group)
            file.chmod(source.get("defaultMode", 0o644))
        return folder


class Pod:
    """A pod whose init containers have ended, and whose container has been started."""

    def __init__(self, spec: Json, number: int, volumes: Volumes, programs: Path) -> None:
        self.spec = spec
        self.number = number
        self.secrets = volumes.secrets
        self.programs = programs
        group = spec["securityContext"]["fsGroup"]
        self.folders = {volume["name"]: volumes.provide(volume, group) for volume in spec["volumes"]}
        for container in spec.get("initContainers", []):
            run(*self.create(container), *container["command"])
        (self.container,) = spec["containers"]
        self.enter = self.create(self.container)
        self.log = new_folder() / f"pod{number}.log"
        self.start()

    def create(self, container: Json) -> list[str]:
        """Returns the start of a command that runs in a new container."""
        root = new_folder()
        mounts = {path: Path(path) for path in ("/usr", "/bin", "/lib", "/lib64", "/dev", "/proc", "/etc/hosts")}
        mounts |= {f"/programs/{name}": self.programs / name for name in ("kvnode", "kvadmin")}
        mounts |= {mount["mountPath"]: self.folders[mount["name"]] for mount in container["volumeMounts"]}
        for path, source in mounts.items():
            target = root / path[1:]
            target.parent.mkdir(parents=True, exist_ok=True)
            if source.exists():
                target.mkdir() if source.is_dir() else target.touch()
                run("mount", "--rbind", source, target)
        context = self.spec["securityContext"]
        ids = (str(context.get(field, IMAGE_USER)) for field in ("runAsUser", "runAsGroup"))
        user = [f"--userspec={':'.join(ids)}", f"--groups={context['fsGroup']}"]
        variables = [f"{name}={value}" for name, value in self.variables(container).items()]
        return ["nsenter", f"--net=/run/netns/pod{self.number}", "env", "-i", *variables, "chroot", *user, str(root)]

    def variables(self, container: Json) -> dict[str, str]:
        variables: dict[str, str] = {}
        for source in container.get("envFrom", []):
            variables |= self.secrets[source["secretRef"]["name"]]
        fields = {
            "metadata.labels['apps.kubernetes.io/pod-index']": str(self.number),
            "metadata.name": f"kvnode-{self.number}",
            "metadata.namespace": NAMESPACE,
        }
        for variable in container.get("env", []):
            if "value" in variable:
                value = expand(variable["value"], variables)
            elif secret := variable["valueFrom"].get("secretKeyRef"):
                value = self.secrets[secret["name"]][secret["key"]]
            else:
                value = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            variables[variable["name"]] = value
        return IMAGE_VARIABLES | variables

    def start(self) -> None:
        variables = self.variables(self.container)
        arguments = [expand(argument, variables) for argument in self.container.get("args", [])]
        command = self.container.get("command", ["kvnode"]) + arguments
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.enter + command, stdout=log, stderr=log)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(self.spec["terminationGracePeriodSeconds"])

    def kvadmin(self, line: str) -> subprocess.CompletedProcess[str]:
        return attempt(*self.enter, "kvadmin", *line.split())

    def passes(self, probe: str) -> bool:
        """Like Kubernetes, this asks the address of the pod, and checks no certificate."""
        request = self.container[probe]["httpGet"]
        (port,) = (port["containerPort"] for port in self.container["ports"] if port["name"] == request["port"])
        url = f"{request.get('scheme', 'HTTP')}://{address(self.number)}:{port}{request['path']}"
        return attempt("curl", "--noproxy", "*", "--fail", "--insecure", "--max-time", "5", url).returncode == 0

    def wait_until_ready(self) -> None:
        wait_until(f"pod {self.number} is ready", lambda: self.process.poll() or self.passes("readinessProbe"))
        assert self.process.poll() is None and self.passes("startupProbe") and self.passes("livenessProbe")


class Release:
    """Does the work of the controllers for the objects of the chart."""

    def __init__(self, programs: Path) -> None:
        self.programs = programs
        self.volumes = Volumes()
        self.objects: dict[str, Json] = {}
        self.pods: dict[int, Pod] = {}

    def scale(self, objects: dict[str, Json]) -> None:
        """The first half of an upgrade: adds and removes pods."""
        self.objects = objects
        nodes = self.objects["StatefulSet/kvnode"]["spec"]
        numbers = range(nodes["ordinals"]["start"], nodes["ordinals"]["start"] + nodes["replicas"])
        for number in self.pods.keys() - numbers:
            self.pods.pop(number).stop()
        for number in numbers - self.pods.keys():
            self.recreate(number)

    def upgrade(self, values: Json) -> None:
        self.apply(render(values))

    def apply(self, objects: dict[str, Json]) -> None:
        """Scales, and replaces outdated pods: the last one first, and each only while all are ready."""
        self.scale(objects)
        self.wait_until_ready()
        for number in sorted(self.pods, reverse=True):
            if self.pods[number].spec != self.spec_of(number):
                self.recreate(number).wait_until_ready()

    def wait_until_ready(self) -> None:
        for pod in self.pods.values():
            pod.wait_until_ready()

    def spec_of(self, number: int) -> Json:
        nodes = self.objects["StatefulSet/kvnode"]["spec"]
        names = [claim["metadata"]["name"] for claim in nodes["volumeClaimTemplates"]]
        claims = [{"name": name, "persistentVolumeClaim": {"claimName": f"{name}-kvnode-{number}"}} for name in names]
        spec: Json = nodes["template"]["spec"]
        return spec | {"volumes": spec["volumes"] + claims}

    def recreate(self, number: int) -> Pod:
        if number in self.pods:
            self.pods[number].stop()
        self.pods[number] = Pod(self.spec_of(number), number, self.volumes, self.programs)
        return self.pods[number]

    def start_job(self, spec: Json) -> Pod:
        return Pod(spec, JOB, self.volumes, self.programs)

    def back_up(self) -> Pod:
        """Returns the pod of the backup job when it has ended."""
        job = self.start_job(self.objects["CronJob/kvnode-backup"]["spec"]["jobTemplate"]["spec"]["template"]["spec"])
        job.process.wait(60)
        return job

    def uninstall(self) -> None:
        while self.pods:
            self.pods.popitem()[1].stop()
