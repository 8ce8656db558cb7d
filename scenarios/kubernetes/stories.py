"""What an operator does with the chart, as docs/operating/kubernetes.md describes it. The argument names a story."""

import http.client
import os
import random
import shutil
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

from chart import NAMESPACE, Json
from cluster import Cluster, run, wait_until

SERVICE = f"troupe.{NAMESPACE}.svc"
SECRET = Path("secrets/authority")
# Pods here have no memory limit. A Store that is gone is noticed sooner than by default.
CONFIG = '[node]\nmemory = "1GiB"\n[pd]\nstore-heartbeat = "1s"\nstore-silent-after = "8s"\n'


def step(text: str) -> None:
    print(f"- {text}")


def create_authority(folder: str) -> None:
    run(os.environ["TROUPE_BIN"], "init", "--host", "localhost", "--out", folder, "--data", f"{folder}-unused")


def set_secret(trusted: list[str], signer: str) -> None:
    SECRET.mkdir(parents=True, exist_ok=True)
    (SECRET / "ca.crt").write_text("".join(Path(folder, "ca.crt").read_text() for folder in trusted))
    shutil.copy(Path(signer, "ca.key"), SECRET)


def request(ip: str, method: str, path: str, body: str = "", *, port: int = 20180, host: str = SERVICE, certs: str = "certs") -> str:
    """Sends one request on a new connection, as an administrator who uses the Service's name."""
    context = ssl.create_default_context(cafile=SECRET / "ca.crt")
    context.load_cert_chain(f"{certs}/client.crt", f"{certs}/client.key")
    with closing(http.client.HTTPConnection(host, port)) as connection:
        connection.sock = context.wrap_socket(socket.create_connection((ip, port), 60), server_hostname=SERVICE)
        connection.request(method, path, body)
        response = connection.getresponse()
        text = response.read().decode()
    assert response.status == 200, f"{method} {path} at {ip}: {text}"
    return text


@contextmanager
def writing(cluster: Cluster) -> Iterator[None]:
    """Writes through the Service without ever retrying, then reads everything back."""
    stop, prefix = threading.Event(), f"{cluster.pods[0].serial}-{time.monotonic_ns()}"

    def keep_writing() -> list[float]:
        seconds: list[float] = []
        while not stop.wait(0.1):
            began = time.monotonic()
            request(random.choice(cluster.endpoints), "PUT", f"/v1/kv/keys/{prefix}/{len(seconds)}?timeout=50s", "kept")
            seconds.append(time.monotonic() - began)
        return seconds

    with ThreadPoolExecutor() as threads:
        writer = threads.submit(keep_writing)
        try:
            yield
        finally:
            stop.set()
    found = request(cluster.pods[0].ip, "GET", f"/v1/kv/scan?prefix={prefix}/&limit=10000&timeout=50s").count('"kept"')
    assert found == len(writer.result()), f"{found} of {len(writer.result())} writes are there"
    print(f"  {found} writes, none failed or lost; the slowest took {max(writer.result()):.1f} s")


def stores(cluster: Cluster, through: int = 0) -> dict[int, Json]:
    """Returns the Stores by the number of their pod."""
    pod = cluster.pods[through]
    names = {node["id"]: node["http"].split(".")[0] for node in pod.troupe("ctl cluster")["nodes"]}
    return {int(names[store["node"]].rsplit("-")[-1]): store for store in pod.troupe("ctl stores")["items"]}


def wait_replicated(cluster: Cluster) -> None:
    for pod in cluster.pods.values():
        assert pod.troupe("ctl node can-stop --wait 3m"), f"{pod.name} stays needed"


def install(cluster: Cluster) -> None:
    create_authority("certs")
    set_secret(["certs"], "certs")
    cluster.apply()
    cluster.wait_ready()
    wait_replicated(cluster)


def start(cluster: Cluster) -> None:
    step("three pods start at once, before their names resolve")
    install(cluster)
    assert not any(pod.exits for pod in cluster.pods.values())
    zones = {number: store["labels"] for number, store in stores(cluster).items()}
    assert zones == {0: {"zone": "a"}, 1: {"zone": "b"}, 2: {"zone": "c"}}, zones

    step("TiDB's port names the pods, Prometheus can use their addresses, and PD can sign certificates")
    pod = cluster.pods[1]
    assert "troupe-2.troupe-pods.shop.svc.cluster.local:21200" in request(pod.ip, "GET", "/pd/api/v1/members", port=21200)
    assert "troupe_leaders" in request(pod.ip, "GET", "/metrics", host=pod.ip)
    assert pod.troupe("join-token")

    step("the pod that created the cluster restarts at a new address")
    with writing(cluster):
        cluster.recreate(0)
        cluster.wait_ready()


def restart(cluster: Cluster) -> None:
    step("with a master key from a Secret, the volumes hold neither a value nor the authority's key")
    Path("secrets/master").mkdir(parents=True)
    Path("secrets/master/key").write_text(os.urandom(32).hex())
    config = CONFIG + '[encryption]\nmaster-key-file = "/etc/master/key"\n'
    cluster.values |= {
        "config": config,
        "volumes": [{"name": "master", "secret": {"secretName": "master"}}],
        "volumeMounts": [{"name": "master", "mountPath": "/etc/master"}],
    }
    install(cluster)
    assert cluster.pods[0].troupe("kv put a confidential") and cluster.pods[1].troupe("join-token")
    # The first line of a key is much the same in all keys.
    secrets = ["-e", "confidential", "-e", (SECRET / "ca.key").read_text().splitlines()[2]]
    found = subprocess.run(["grep", "-rlsF", *secrets, *map(cluster.volume, cluster.pods)], capture_output=True, check=False)
    assert not found.stdout, found.stdout

    step("a new setting restarts the pods in turn, while DNS keeps their old addresses for 15 to 30 s")
    cluster.dns_delay = 15
    with writing(cluster):
        cluster.apply(config=config + "[limits]\nbatch-keys = 77\n")
        cluster.roll()
    assert cluster.pods[0].troupe("ctl config show limits.batch-keys")["items"][0]["value"] == 77


def scale(cluster: Cluster) -> None:
    step("a fourth pod joins")
    install(cluster)
    first = cluster.pods[0]
    with writing(cluster):
        cluster.apply(replicas=4)
        cluster.wait_ready()
        store = stores(cluster)[3]["id"]
        assert first.troupe("ctl rule set test/learner --space kv --voters 3 --learners 1")
        wait_until("it has a replica", lambda: stores(cluster)[3]["regions"])
        assert first.troupe("ctl rule remove test/learner")

        step("it is drained, stopped and removed")
        assert first.troupe(f"ctl store drain {store}")
        wait_until("it has no replicas", lambda: stores(cluster)[3]["regions"] == 0)
        cluster.apply(replicas=3)
        wait_until("its Store is removed", lambda: first.troupe(f"ctl store remove {store} --yes"))

        step("it can come back only with a new volume")
        cluster.apply(replicas=4)
        wait_until("it is refused", lambda: cluster.pods[3].has_logged("was removed"))
        assert not cluster.pods[3].is_ready
        cluster.recreate(3, loses_volume=True)
        cluster.wait_ready()
    assert stores(cluster)[3]["id"] > store and cluster.pods[0] is first


def lose_volumes(cluster: Cluster) -> None:
    step("pods that are deleted together do not wait for each other")
    install(cluster)
    assert cluster.pods[0].troupe("kv put a kept")
    identity, store = cluster.pods[0].troupe("ctl cluster")["id"], stores(cluster)[0]["id"]
    cluster.apply(replicas=0)

    step("pods 0 and 1 have empty volumes while pod 2 is down, and create no cluster")
    shutil.rmtree(cluster.volume(0))
    cluster.volume(1).rename("unmounted")
    cluster.apply(replicas=3, held=[2])
    wait_until("pod 0 waits for pod 2 alone", lambda: cluster.pods[0].has_logged("troupe-2.troupe-pods"))
    cluster.remove(1)
    assert not cluster.pods[0].has_logged("creates the cluster")

    step("once the others are back, pod 0 is refused until its former Store is drained")
    shutil.rmtree(cluster.volume(1))
    Path("unmounted").rename(cluster.volume(1))
    cluster.apply(held=[])
    cluster.wait_ready(1, 2)
    wait_until("pod 0 says what to do", lambda: cluster.pods[0].has_logged(f"troupe ctl store drain {store}"))
    wait_until("the Store is drained", lambda: cluster.pods[1].troupe(f"ctl store drain {store}"))
    cluster.wait_ready()
    wait_until("the Store is removed", lambda: cluster.pods[1].troupe(f"ctl store remove {store} --yes"))
    wait_replicated(cluster)
    assert cluster.pods[0].troupe("ctl cluster")["id"] == identity
    assert cluster.pods[0].troupe("kv get a")["value"] == "kept"

    step("a pod that is deleted while another is down serves until that one is back")
    cluster.apply(held=[0])
    cluster.recreate(0)
    needed = cluster.pods[2]
    with ThreadPoolExecutor() as threads:
        deletion = threads.submit(cluster.recreate, 2)
        # Longer than the hook waits for any other reason.
        time.sleep(35)
        assert not needed.exits and cluster.pods[1].troupe("kv put b kept")
        cluster.apply(held=[])
        deletion.result()
    cluster.wait_ready()
    assert needed.exits == [0]


def replace_authority(cluster: Cluster) -> None:
    step("a pod refuses a Secret with an unrelated authority, and recovers with the right one")
    install(cluster)
    create_authority("new")
    set_secret(["new"], "new")
    pod = cluster.recreate(2)
    wait_until("it says why", lambda: pod.has_logged("does not hold this authority"))
    set_secret(["certs"], "certs")
    cluster.recreate(2)
    cluster.wait_ready()

    step("three restarts replace the authority")
    for number, (trusted, signer) in enumerate([(["certs", "new"], "certs"), (["certs", "new"], "new"), (["new"], "new")]):
        set_secret(trusted, signer)
        cluster.apply(podAnnotations={"restart": str(number)})
        if number == 1:
            (cluster.volume(1) / "data/certs/node.key").unlink()
        cluster.roll()
    for pod in cluster.pods.values():
        request(pod.ip, "PUT", "/v1/kv/keys/a", "kept", certs="new")
    assert cluster.pods[1].troupe("join-token")


def without_tls(cluster: Cluster) -> None:
    step("pods start without TLS or zones, and with IPv6 if this machine has it")
    cluster.apply(insecure=True, tls={"secret": ""})
    cluster.wait_ready()
    wait_replicated(cluster)

    step("a zone that is set by hand outlasts a restart")
    assert cluster.pods[0].troupe(f"ctl store label {stores(cluster)[1]['id']} zone=x")
    cluster.recreate(1)
    cluster.wait_ready()
    assert stores(cluster)[1]["labels"] == {"zone": "x"}


def main(story: str) -> None:
    is_plain = story == "without_tls"
    has_ipv6 = is_plain and Path("/proc/sys/net/ipv6").exists()
    with closing(Cluster({"config": CONFIG}, has_zones=not is_plain, has_ipv6=has_ipv6)) as cluster:
        try:
            globals()[story](cluster)
        except BaseException:
            for log in [*(pod.log for pod in cluster.pods.values()), *Path().glob("exec.log")]:
                print(f"{log}:", *log.read_text().splitlines()[-10:], sep="\n  ")
            raise


if __name__ == "__main__":
    main(sys.argv[1])
