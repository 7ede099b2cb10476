"""A real API server and controller manager, with Helm and a client for them."""

import contextlib
import http.client
import json
import secrets
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from engine import TOOLS, background, output, wait_for

TOKEN = secrets.token_hex()
NAMESPACE = "test"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
APPS = f"/apis/apps/v1/namespaces/{NAMESPACE}"


def api(method: str, path: str, body: object = None) -> tuple[int, str]:
    context = ssl.create_default_context(cafile="api.crt")
    connection = http.client.HTTPSConnection("127.0.0.1", 6443, context=context, timeout=60)
    kind = "merge-patch+json" if method == "PATCH" else "json"
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": f"application/{kind}"}
    with contextlib.closing(connection):
        connection.request(method, path, json.dumps(body) if body else None, headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


def accepted(method: str, path: str, body: object = None) -> Any:
    status, text = api(method, path, body)
    assert status in (200, 201, 202), text
    return json.loads(text)


def find(path: str) -> Any:
    """Returns an object, or None if it does not exist."""
    status, text = api("GET", path)
    assert status in (200, 404), text
    return json.loads(text) if status == 200 else None


def resource(kind: str, name: str, **fields: object) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}


def write_credentials() -> None:
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api -keyout api.key -out api.crt"
    output(*request.split(), "-addext", "subjectAltName=IP:127.0.0.1")
    Path("tokens").write_text(f"{TOKEN},test,test,system:masters\n")
    cluster = {"server": "https://127.0.0.1:6443", "certificate-authority": "api.crt"}
    context = {"cluster": "test", "user": "test", "namespace": NAMESPACE}
    config = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": context}],
        "current-context": "test",
    }
    Path("kubeconfig").write_text(json.dumps(config))


@contextlib.contextmanager
def control_plane() -> Iterator[None]:
    """Runs an empty cluster, whose namespace enforces the `restricted` Pod Security Standard."""

    def is_ready() -> bool:
        assert server.poll() is None, "the API server has exited"
        with contextlib.suppress(OSError):
            return api("GET", "/readyz")[0] == 200
        return False

    write_credentials()
    store = [f"--data-dir=etcd-{secrets.token_hex(4)}"]
    options = """
        --etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 --advertise-address=127.0.0.1
        --endpoint-reconciler-type=none --service-cluster-ip-range=10.91.0.0/24
        --tls-cert-file=api.crt --tls-private-key-file=api.key --token-auth-file=tokens
        --service-account-key-file=api.key --service-account-signing-key-file=api.key
        --service-account-issuer=https://127.0.0.1 --disable-admission-plugins=ServiceAccount
    """
    controllers = """
        --kubeconfig=kubeconfig --leader-elect=false --secure-port=0
        --controllers=statefulset,job,garbagecollector
    """
    with (
        background("etcd.log", TOOLS / "etcd", *store),
        background("api.log", TOOLS / "kube-apiserver", *options.split()) as server,
    ):
        wait_for("the API server", is_ready)
        namespace = resource("Namespace", NAMESPACE)
        namespace["metadata"]["labels"] = {"pod-security.kubernetes.io/enforce": "restricted"}
        accepted("POST", "/api/v1/namespaces", namespace)
        with background("manager.log", TOOLS / "kube-controller-manager", *controllers.split()):
            yield
