"""A stand-in for Kubernetes, which runs the chart's pods as it renders them.

A pod is a network namespace with a new address, and its name resolves late. Its containers get the
rendered commands, variables, mounts and user, with this build's binary in place of the image.
Probes run more often than the chart says, and containers restart without a growing delay.
"""

import http.client
import itertools
import json
import os
import re
import shutil
import ssl
import subprocess
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from chart import NAMESPACE, Json, only, render

SERVICE_DELAY = 1.0
UNVERIFIED = ssl.create_default_context()
UNVERIFIED.check_hostname = False
UNVERIFIED.verify_mode = ssl.CERT_NONE


def run(*command: str) -> None:
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def wait_until(what: str, holds: Callable[[], object], seconds: float = 180) -> None:
    deadline = time.monotonic() + seconds
    while not holds():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.2)


def write(path: Path, text: str) -> None:
    """Replaces a file at once, as the kubelet does."""
    path.with_suffix(".new").write_text(text)
    path.with_suffix(".new").replace(path)


def give_to(path: Path, group: int) -> bool:
    """Applies fsGroup. Returns False in a user namespace, which has no other users and groups."""
    try:
        os.chown(path, -1, group)
    except OSError:
        return False
    path.chmod(0o2775)
    return True


class Pod:
    def __init__(self, cluster: Cluster, number: int) -> None:
        self.cluster, self.number = cluster, number
        self.name = f"{cluster.statefulset['metadata']['name']}-{number}"
        self.template = cluster.statefulset["spec"]["template"]
        self.spec = self.template["spec"]
        (self.container,) = self.spec["containers"]
        self.serial = next(cluster.serials)
        self.log = Path(f"{self.name}.{self.serial}.log")
        self.log.touch()
        self.ip = cluster.address(self.serial)
        self.is_ready = self.is_ending = False
        self.exits: list[int] = []
        self.process: subprocess.Popen[bytes] | None = None
        self.lock = threading.Lock()
        self.volumes = {volume["name"]: self.source(volume) for volume in self.spec["volumes"]}
        (claim,) = cluster.statefulset["spec"]["volumeClaimTemplates"]
        self.volumes[claim["metadata"]["name"]] = volume = cluster.volume(number)
        (volume / "lost+found").mkdir(parents=True, exist_ok=True)
        security = self.spec["securityContext"]
        self.user = "{runAsUser}:{runAsGroup}".format(**security) if give_to(volume, security["fsGroup"]) else ""
        self.sandbox = subprocess.Popen(["unshare", "-n", "sleep", "infinity"])
        self.connect()
        for task in self.keep_running, self.keep_probing:
            threading.Thread(target=task, daemon=True).start()

    def connect(self) -> None:
        pid = str(self.sandbox.pid)
        wait_until("a pod has a network", lambda: not os.path.samefile(f"/proc/{pid}/ns/net", "/proc/self/ns/net"))
        run(*f"ip link add name pod{self.serial} master hub up type veth peer name eth0 netns {pid}".split())
        setup = f"ip address add {self.ip}{self.cluster.subnet} dev eth0 && ip link set eth0 up && ip link set lo up"
        run("nsenter", "-t", pid, "-n", "sh", "-c", setup)

    def source(self, volume: Json) -> Path:
        if "configMap" in volume:
            return Path("configmaps", volume["configMap"]["name"])
        folder = Path(f"{self.name}.{self.serial}.{volume['name']}")
        folder.mkdir()
        folder.chmod(0o777)
        if secret := volume.get("secret"):
            stored = Path("secrets", secret["secretName"])
            for item in secret.get("items") or [{"key": it.name, "path": it.name} for it in stored.iterdir()]:
                write(folder / item["path"], (stored / item["key"]).read_text())
        return folder

    def environment(self, container: Json) -> dict[str, str]:
        fields = {
            "metadata.name": self.name,
            "status.podIP": self.ip,
            "metadata.labels['topology.kubernetes.io/zone']": self.cluster.zone(self.number),
            "requests.cpu": str(container["resources"]["requests"]["cpu"]),
        }
        variables = {"PATH": "/image:/usr/sbin:/usr/bin:/sbin:/bin"}
        for variable in container["env"]:
            if "value" in variable:
                value = re.sub(r"\$\((\w+)\)", lambda it: variables.get(it[1], it[0]), variable["value"])
            else:
                (reference,) = variable["valueFrom"].values()
                value = fields[reference.get("fieldPath") or reference["resource"]]
            variables[variable["name"]] = value
        return variables

    def spawn(self, container: Json, command: list[str], **streams: Any) -> subprocess.Popen[bytes]:
        mounts = [os.environ["TROUPE_BIN"], "/image/troupe", "ro", "dns", "/dns", "ro"]
        read_only = [volume["name"] for volume in self.spec["volumes"] if "emptyDir" not in volume]
        for mount in container["volumeMounts"]:
            mounts += [str(self.volumes[mount["name"]]), mount["mountPath"], "ro" if mount["name"] in read_only else "rw"]
        enter = ["nsenter", "-t", str(self.sandbox.pid), "-n", "unshare", "-m", str(Path(__file__).with_name("container"))]
        return subprocess.Popen([*enter, self.user, *mounts, "--", *command], env=self.environment(container), **streams)

    def keep_running(self) -> None:
        pending = [*self.spec.get("initContainers", []), self.container]
        while True:
            with self.lock, self.log.open("a") as log:
                if self.is_ending:
                    return
                command = pending[0]["command"] + pending[0].get("args", [])
                self.process = process = self.spawn(pending[0], command, stdout=log, stderr=log)
            if process.wait() == 0 and len(pending) > 1:
                pending.pop(0)
                continue
            self.is_ready = False
            self.exits.append(process.returncode)
            time.sleep(1)

    def passes(self, name: str) -> bool:
        probe = self.container[name]["httpGet"]
        port = next(it["containerPort"] for it in self.container["ports"] if it["name"] == probe["port"])
        headers = {header["name"]: header["value"] for header in probe.get("httpHeaders", [])}
        timeout = self.container[name]["timeoutSeconds"]
        connection = http.client.HTTPConnection(self.ip, port, timeout=timeout)
        if probe["scheme"] == "HTTPS":
            connection = http.client.HTTPSConnection(self.ip, port, timeout=timeout, context=UNVERIFIED)
        try:
            connection.request("GET", probe["path"], headers=headers)
            return connection.getresponse().status == 200
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()

    def keep_probing(self) -> None:
        readiness = self.container["readinessProbe"]
        passed_at = 0.0
        while not self.is_ending:
            has_started = self.is_ready or (self.passes("startupProbe") and self.passes("livenessProbe"))
            if has_started and self.passes("readinessProbe"):
                self.is_ready, passed_at = True, time.monotonic()
            elif time.monotonic() - passed_at > readiness["periodSeconds"] * readiness["failureThreshold"]:
                self.is_ready = False
            time.sleep(1 if self.is_ready else 0.3)

    def troupe(self, line: str) -> Any:
        """Like `kubectl exec`. Returns the command's result, or None if it fails."""
        with Path("exec.log").open("a") as log:
            process = self.spawn(self.container, ["troupe", "-o", "json", *line.split()], stdout=subprocess.PIPE, stderr=log)
        output, _ = process.communicate()
        return None if process.returncode else json.loads(output)

    def has_logged(self, text: str) -> bool:
        return text in self.log.read_text()

    def end(self, is_graceful: bool) -> None:
        with self.lock:
            self.is_ending = True
        if self.process and is_graceful and self.process.poll() is None:
            with self.log.open("a") as log:
                hook = self.spawn(self.container, self.container["lifecycle"]["preStop"]["exec"]["command"], stderr=log)
            wait_until(f"the hook of {self.name} has ended", lambda: hook.poll() is not None)
            assert hook.returncode == 0
            self.process.terminate()
            self.process.wait(180)
        for process in filter(None, (self.process, self.sandbox)):
            process.kill()
            process.wait()


class Cluster:
    """The StatefulSet's controller, DNS and the Services."""

    def __init__(self, values: Json, has_zones: bool = True, has_ipv6: bool = False) -> None:
        self.values, self.has_zones, self.has_ipv6 = values, has_zones, has_ipv6
        self.subnet = "/64 nodad" if has_ipv6 else "/24"
        self.dns_delay = 2
        self.serials = itertools.count(2)
        self.pods: dict[int, Pod] = {}
        self.statefulset: Json = {}
        self.services: list[Json] = []
        self.endpoints: list[str] = []
        os.umask(0o022)
        for folder in "root", "dns":
            Path(folder).mkdir()
        run("ip", "link", "add", "name", "hub", "address", "02:00:00:00:00:01", "up", "type", "bridge")
        run(*f"ip address add {self.address(1)}{self.subnet} dev hub".split())
        for task in self.keep_resolving, self.keep_routing:
            threading.Thread(target=task, daemon=True).start()

    def address(self, serial: int) -> str:
        return f"fd00::{serial}" if self.has_ipv6 else f"10.0.0.{serial}"

    def zone(self, number: int) -> str:
        return "abc"[number % 3] if self.has_zones else ""

    def volume(self, number: int) -> Path:
        return Path(f"volume-{number}")

    def selected(self, service: Json) -> list[Pod]:
        spec = service["spec"]
        pods = [it for it in list(self.pods.values()) if spec["selector"].items() <= it.template["metadata"]["labels"].items()]
        return [it for it in pods if spec.get("publishNotReadyAddresses") or (it.is_ready and not it.is_ending)]

    def keep_resolving(self) -> None:
        while True:
            records = [
                f"{pod.ip} {pod.name}.{service['metadata']['name']}.{NAMESPACE}.svc.cluster.local\n"
                for service in self.services
                if service["metadata"]["name"] == self.statefulset["spec"]["serviceName"]
                for pod in self.selected(service)
            ]
            time.sleep(self.dns_delay)
            write(Path("dns/hosts"), "127.0.0.1 localhost\n" + "".join(records))

    def keep_routing(self) -> None:
        while True:
            services = [service for service in self.services if "clusterIP" not in service["spec"]]
            endpoints = [pod.ip for service in services for pod in self.selected(service)]
            time.sleep(SERVICE_DELAY)
            self.endpoints = endpoints

    def apply(self, **changes: Any) -> None:
        """Like `helm upgrade`. Scales at once, and leaves outdated pods to `roll`."""
        self.values |= changes
        resources = render(self.values)
        config = only(resources, "ConfigMap")
        folder = Path("configmaps", config["metadata"]["name"])
        folder.mkdir(parents=True, exist_ok=True)
        for name, text in config["data"].items():
            write(folder / name, text)
        self.statefulset = only(resources, "StatefulSet")
        self.services = [resource for resource in resources if resource["kind"] == "Service"]
        spec = self.statefulset["spec"]
        for number in sorted(set(range(spec["replicas"])) - set(self.pods)):
            self.pods[number] = Pod(self, number)
            if spec["podManagementPolicy"] != "Parallel":
                self.wait_ready(number)
        with ThreadPoolExecutor() as threads:
            list(threads.map(self.remove, [number for number in self.pods if number >= spec["replicas"]]))

    def remove(self, number: int, is_graceful: bool = True) -> None:
        self.pods[number].end(is_graceful)
        del self.pods[number]

    def recreate(self, number: int, is_graceful: bool = True, loses_volume: bool = False) -> Pod:
        self.remove(number, is_graceful)
        if loses_volume:
            shutil.rmtree(self.volume(number))
        self.pods[number] = Pod(self, number)
        return self.pods[number]

    def roll(self) -> None:
        for number in sorted(self.pods, reverse=True):
            assert self.pods[number].template != self.statefulset["spec"]["template"]
            self.recreate(number)
            self.wait_ready(number)

    def wait_ready(self, *numbers: int) -> None:
        pods = [self.pods[number] for number in numbers or self.pods]
        wait_until("the pods are ready", lambda: all(pod.is_ready and pod.ip in self.endpoints for pod in pods))

    def close(self) -> None:
        for number in list(self.pods):
            self.remove(number, is_graceful=False)
