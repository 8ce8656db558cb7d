"""Checks what the chart renders: against Kubernetes' schemas, and from one upgrade to the next."""

import re

import kubernetes_validate  # type: ignore
from chart import CHART, REPOSITORY, Json, Refused, helm, only, render

OLDEST, NEWEST = "1.28", "1.37"
INSECURE = {"insecure": True, "tls": {"secret": ""}, "tikvListeners": [], "spread": {"requireMachines": False}}
EVERYTHING = {
    "image": {"repository": "example.com/troupe", "tag": "1.10", "pullPolicy": "Always", "pullSecrets": ["pull"]},
    "replicas": 12,
    "tls": {"secret": "123", "hosts": ["db.example.com", "10.0.0.1"]},
    "storage": {"size": "1Ti", "className": "fast"},
    "config": '[log]\nlevel = "debug"\n',
    "tikvListeners": ["tidb", "v1-txn", "v1-raw", "v2"],
    "stopWaitSeconds": 1_000_000,
    "held": [1, 11],
    "spread": {"requireZones": True},
    "clusterDomain": "k8s.example.com",
    "env": [{"name": "AWS_REGION", "value": "eu-west-1"}],
    "volumes": [{"name": "key", "secret": {"secretName": "key"}}],
    "volumeMounts": [{"name": "key", "mountPath": "/etc/key"}],
    "podAnnotations": {"prometheus.io/port": "20180"},
    "podLabels": {"team": "shop"},
    "nodeSelector": {"disk": "ssd"},
    "tolerations": [{"key": "database", "operator": "Exists"}],
    "priorityClassName": "high",
    "serviceAccountName": "backups",
}


def statefulset(values: Json, *flags: str) -> Json:
    return only(render(values, *flags), "StatefulSet")["spec"]


def is_refused(reason: str, values: Json, release: str = "troupe") -> None:
    try:
        render(values, release=release)
    except Refused as error:
        assert reason in str(error), error
    else:
        raise AssertionError(f"the chart accepts {values} for {release}")


def main() -> None:
    print(f"- the chart fits the schemas of Kubernetes {OLDEST} and {NEWEST}")
    helm(["lint", "--strict", str(CHART)], {}, NEWEST)
    for values, release, version in ({}, "troupe", NEWEST), (INSECURE, "no", NEWEST), (EVERYTHING, "a" * 45, OLDEST):
        resources = render(values, release=release, version=version)
        assert len(resources) == 5, resources
        for resource in resources:
            kubernetes_validate.validate(resource, version, strict=True)
    (version,) = re.findall(r'^version = "(.*)"', (REPOSITORY / "Cargo.toml").read_text(), re.MULTILINE)
    assert f"version: {version}\nappVersion: {version}\n" in (CHART / "Chart.yaml").read_text(), "update Chart.yaml"

    print("- an upgrade changes nothing by itself; scaling and holding restart no pod")
    assert render({}) == render({}, "--is-upgrade")
    before, after = statefulset({}), statefulset(EVERYTHING | {"storage": {}})
    assert before["template"] == statefulset({"replicas": 5, "held": [1]})["template"]
    assert before["template"] != statefulset({"config": "[log]"})["template"]
    for immutable in "selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates":
        assert before[immutable] == after[immutable], immutable

    print("- bad values are refused")
    is_refused("set image.repository", {"image": {}})
    is_refused("set either tls.secret", {"tls": {}})
    is_refused("set either tls.secret", {"insecure": True})
    is_refused("at least 3", {"replicas": 2})
    is_refused("replicaCount", {"replicaCount": 5})
    is_refused("another release name", {}, "a" * 46)


if __name__ == "__main__":
    main()
