"""Installs the Helm chart on a real API server, and runs its pods with Podman. No kubelet runs."""

import contextlib
import http.client
import json
import secrets
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from engine import (
    IMAGE,
    ROOT,
    TOOLS,
    attempt,
    background,
    output,
    podman,
    read,
    round_trip,
    wait_for,
    wait_for_log,
)

CHART = ROOT / "packaging/helm/ringlog"
TOKEN = secrets.token_hex()
ADDRESSES = ["10.90.0.10", "10.90.0.11", "10.90.0.12"]
JAAS = """KafkaServer {
    org.apache.kafka.common.security.plain.PlainLoginModule required
    username="node" password="one" user_node="one" user_app="two";
};"""


def api(path: str, body: object = None) -> tuple[int, str]:
    context = ssl.create_default_context(cafile="tls.crt")
    connection = http.client.HTTPSConnection("127.0.0.1", 6443, context=context, timeout=60)
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
    with contextlib.closing(connection):
        connection.request("POST" if body else "GET", path, json.dumps(body), headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


def accepted(path: str, body: object = None) -> Any:
    status, text = api(path, body)
    assert status in (200, 201), text
    return json.loads(text)


@contextlib.contextmanager
def api_server() -> Iterator[None]:
    def is_ready() -> bool:
        assert server.poll() is None, "the API server has exited"
        with contextlib.suppress(OSError):
            return api("/readyz")[0] == 200
        return False

    Path("tokens").write_text(f"{TOKEN},test,test,system:masters\n")
    cluster = {"server": "https://127.0.0.1:6443", "certificate-authority": "tls.crt"}
    config = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    Path("kubeconfig").write_text(json.dumps(config))
    options = """
        --etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 --advertise-address=127.0.0.1
        --endpoint-reconciler-type=none --service-cluster-ip-range=10.91.0.0/24
        --tls-cert-file=tls.crt --tls-private-key-file=tls.key --token-auth-file=tokens
        --service-account-key-file=tls.key --service-account-signing-key-file=tls.key
        --service-account-issuer=https://127.0.0.1 --disable-admission-plugins=ServiceAccount
    """
    with (
        background("etcd.log", TOOLS / "etcd"),
        background("api.log", TOOLS / "kube-apiserver", *options.split()) as server,
    ):
        wait_for("the API server", is_ready)
        yield


def resource(kind: str, name: str, **fields: object) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}


def mount_secrets(pods: list[Any], contents: dict[str, dict[str, str]]) -> None:
    """Turns secrets into directories, as a kubelet does. Podman 4.3 does not decode them."""
    for volume in (it for pod in pods for it in pod["spec"]["volumes"] if "secret" in it):
        directory = Path(volume.pop("secret")["secretName"]).resolve()
        directory.mkdir(exist_ok=True)
        for name, text in contents[directory.name].items():
            (directory / name).write_text(text)
        volume["hostPath"] = {"path": str(directory), "type": "Directory"}


def install(name: str, *options: str) -> tuple[Any, list[Any]]:
    """Returns a release's ConfigMap, and the pods that the StatefulSet controller would create."""
    output(TOOLS / "helm", "install", name, CHART, "-n", "test", f"--set=image={IMAGE}", *options)
    accepted(f"/apis/policy/v1/namespaces/test/poddisruptionbudgets/{name}")
    stateful_set = accepted(f"/apis/apps/v1/namespaces/test/statefulsets/{name}")["spec"]
    service = stateful_set["serviceName"]
    assert accepted(f"/api/v1/namespaces/test/services/{service}")["spec"]["clusterIP"] == "None"
    pods = []
    for index, address in enumerate(ADDRESSES):
        # Containers inherit this file, which stands in for the cluster's DNS.
        with open("hosts", "a") as hosts:
            print(address, f"{name}-{index}.{service}.test.svc.cluster.local", file=hosts)
        spec = dict(stateful_set["template"]["spec"])
        claim = {"name": "data", "persistentVolumeClaim": {"claimName": f"data-{name}-{index}"}}
        spec["volumes"] = [*spec["volumes"], claim]
        pods.append(resource("Pod", f"{name}-{index}", spec=spec))
        accepted("/api/v1/namespaces/test/pods", pods[-1])
    unrestricted = resource("Pod", "root", spec={**spec, "securityContext": {}})
    assert "violates PodSecurity" in api("/api/v1/namespaces/test/pods", unrestricted)[1]
    return accepted(f"/api/v1/namespaces/test/configmaps/{name}"), pods


def get(address: str, port: int, path: str) -> tuple[int, str]:
    with contextlib.closing(http.client.HTTPConnection(address, port, timeout=60)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()


def run_pods(config: Any, pods: list[Any]) -> None:
    def probe(kind: str, address: str) -> int:
        request = pods[0]["spec"]["containers"][0][kind]["httpGet"]
        return get(address, request["port"], request["path"])[0]

    for pod, address in zip(pods, ADDRESSES, strict=True):
        # Podman would publish them on the host.
        pod["spec"]["containers"][0].pop("ports", None)
        documents = f"{json.dumps(config)}\n---\n{json.dumps(pod)}"
        podman("kube", "play", "--network=pods", f"--ip={address}", "-", stdin=documents)
        if pod is pods[0]:
            wait_for_log(f"{pod['metadata']['name']}-ringlog", "waiting for the metadata quorum")
            assert (probe("livenessProbe", address), probe("readinessProbe", address)) == (200, 503)
    for pod in pods:
        wait_for_log(f"{pod['metadata']['name']}-ringlog")
    wait_for("readiness", lambda: all(probe("readinessProbe", it) == 200 for it in ADDRESSES))
    assert "only to loopback clients" in get(ADDRESSES[0], 9640, "/slow-requests")[1]


def helm() -> None:
    output(TOOLS / "helm", "lint", "--strict", CHART, f"--set=image={IMAGE}")
    domain = "secure-nodes.test.svc.cluster.local"
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -keyout tls.key"
    certificate = output(*request.split(), "-addext", f"subjectAltName=IP:127.0.0.1,DNS:*.{domain}")
    Path("tls.crt").write_text(certificate)
    Path("hosts").write_text("127.0.0.1 localhost\n")
    output("mount", "--bind", "hosts", "/etc/hosts")
    with api_server():
        namespace = resource("Namespace", "test")
        namespace["metadata"]["labels"] = {"pod-security.kubernetes.io/enforce": "restricted"}
        accepted("/api/v1/namespaces", namespace)
        plain = install("plain", r"--set=config.broker\.rack=null")
        assert "broker.rack" not in plain[0]["data"]["server.properties"]
        secure = install("secure", "--set=tls.secretName=tls,sasl.secretName=sasl")

    podman("network", "create", "--subnet=10.90.0.0/24", "pods")
    run_pods(*plain)
    round_trip(ADDRESSES[0])
    podman("pod", "rm", "-af", "-t", "0")
    run_pods(*plain)
    assert read(ADDRESSES[1]) == ["first"]
    podman("pod", "rm", "-af", "-t", "0")

    files = {"tls.crt": certificate, "ca.crt": certificate, "tls.key": Path("tls.key").read_text()}
    mount_secrets(secure[1], {"tls": files, "sasl": {"jaas.conf": JAAS}})
    run_pods(*secure)
    login = ["-Xsecurity.protocol=SASL_SSL", "-Xssl.ca.location=tls.crt"]
    login += ["-Xsasl.mechanism=PLAIN", "-Xsasl.username=app"]
    round_trip(f"secure-0.{domain}", *login, "-Xsasl.password=two")
    rejected = attempt("kcat", "-Lb", f"secure-0.{domain}", *login, "-Xsasl.password=one")
    assert rejected.returncode != 0 and "Authentication failed" in rejected.stderr, rejected


CHECKS = [helm]
