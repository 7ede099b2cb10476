"""Installs, upgrades and deletes releases of the Helm chart."""

import base64
import re
import subprocess
from pathlib import Path
from typing import Any

from engine import (
    EARLIER_IMAGE,
    IMAGE,
    ROOT,
    TOOLS,
    attempt,
    background,
    build_earlier,
    logs,
    output,
    podman,
    read,
    round_trip,
    wait_for,
    wait_for_success,
)
from kubelet import Kubelet, address, get, running_kubelet
from kubernetes import APPS, CORE, NAMESPACE, accepted, api, control_plane, find, resource

CHART = ROOT / "packaging/helm/ringlog"
SMALL = [f"--values={CHART}/values-small.yaml", "--set=stopWaitSeconds=900"]
DOMAIN = f"kafka-nodes.{NAMESPACE}.svc.cluster.local"
STATEFUL_SET = f"{APPS}/statefulsets/kafka"
JAAS = """KafkaServer {
    org.apache.kafka.common.security.plain.PlainLoginModule required
    username="node" password="one" user_node="one" user_app="two";
};"""
KERBEROS_JAAS = """KafkaServer {
    com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true
    keyTab="/etc/kafka/secrets/sasl/kafka.keytab" principal="kafka/${pod.host}@CHART.TEST";
};"""
# The pods reach the KDC at their network's gateway. Their DNS queries would only time out.
KRB5 = """
[libdefaults]
    default_realm = CHART.TEST
    dns_lookup_kdc = false
[realms]
    CHART.TEST = {
        kdc = 10.90.0.1
        database_name = database
        key_stash_file = stash
    }
"""
LOGIN = ["-Xsecurity.protocol=SASL_SSL", "-Xsasl.mechanism=PLAIN", "-Xsasl.username=app"]


def install(*options: str, chart: Path = CHART, image: str = IMAGE) -> None:
    output(TOOLS / "helm", "install", "kafka", chart, f"--set=image={image}", *options)


def try_upgrade(*options: str) -> subprocess.CompletedProcess[str]:
    return attempt(TOOLS / "helm", "upgrade", "kafka", CHART, "--reuse-values", *options)


def upgrade(*options: str) -> None:
    result = try_upgrade(*options)
    assert result.returncode == 0, result.stderr


def rejected(message: str, *options: str) -> str:
    """Checks that an upgrade fails, and leaves out a setting that came with it."""
    result = try_upgrade(r"--set=config.log\.retention\.hours=1", *options)
    assert result.returncode != 0 and message in result.stderr, result.stderr
    assert "log.retention.hours" not in str(find(f"{CORE}/configmaps/kafka"))
    return result.stderr


def pods() -> list[Any]:
    found = accepted("GET", f"{CORE}/pods?labelSelector=app.kubernetes.io/name=ringlog")
    return list(found["items"])


def wait_until_ready(count: int = 3) -> None:
    """Waits until the StatefulSet has this many pods, all ready and of its latest revision."""

    def is_settled() -> bool:
        stateful_set, current = find(STATEFUL_SET), pods()
        status = stateful_set["status"]
        return (
            status.get("observedGeneration") == stateful_set["metadata"]["generation"]
            and status.get("updatedReplicas") == status.get("readyReplicas") == count
            and len(current) == count
            and not any("deletionTimestamp" in it["metadata"] for it in current)
        )

    wait_for(f"{count} ready pods", is_settled)


def delete_pod(name: str) -> None:
    accepted("DELETE", f"{CORE}/pods/{name}")


def take_down(kubelet: Kubelet, name: str) -> None:
    kubelet.unschedulable.add(name)
    delete_pod(name)
    wait_for(f"{name} to stop", lambda: name not in kubelet.running)
    path = f"{CORE}/pods/{name}"
    wait_for("its successor", lambda: (pod := find(path)) and "nodeName" not in pod["spec"])


def wait_for_hook(name: str, reason: str) -> None:
    wait_for(f"`{reason}` from {name}", lambda: reason in logs(f"{name}-ringlog"))


def assert_stopped(kubelet: Kubelet, expected: dict[str, str]) -> None:
    """Checks that these pods, and no others, have stopped cleanly after their hooks said so."""
    wait_for("the pods to stop", lambda: len(kubelet.ended) >= len(expected))
    assert sorted(it.name for it in kubelet.ended) == sorted(expected)
    for it in kubelet.ended:
        assert (it.hook_code, it.exit_code) == (0, 0), it.name
        assert re.search(expected[it.name], it.hook_output), it.name
    kubelet.ended.clear()


def issue_certificate(name: str) -> dict[str, Any]:
    """Returns a secret with a new CA, whose certificate is also in the file NAME.crt."""
    request = f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN={name} -keyout tls.key"
    certificate = output(*request.split(), "-addext", f"subjectAltName=DNS:*.{DOMAIN}")
    Path(f"{name}.crt").write_text(certificate)
    files = {"tls.crt": certificate, "ca.crt": certificate, "tls.key": Path("tls.key").read_text()}
    return resource("Secret", "tls", stringData=files)


def secure_updates() -> None:
    """Renews the certificate of a cluster with TLS and SASL, and updates it while a pod is down."""
    server, login = f"kafka-1.{DOMAIN}", [*LOGIN, "-Xsasl.password=two"]
    with control_plane(), running_kubelet() as kubelet:
        accepted("POST", f"{CORE}/secrets", issue_certificate("first"))
        jaas = resource("Secret", "sasl", stringData={"jaas.conf": JAAS})
        accepted("POST", f"{CORE}/secrets", jaas)
        install(*SMALL, "--set=tls.secretName=tls,sasl.secretName=sasl")
        wait_until_ready()
        trust = "-Xssl.ca.location=first.crt"
        round_trip(server, *login, trust)
        wrong = attempt("kcat", "-Lb", server, *LOGIN, trust, "-Xsasl.password=one")
        assert wrong.returncode != 0 and "Authentication failed" in wrong.stderr, wrong

        accepted("PUT", f"{CORE}/secrets/tls", issue_certificate("second"))
        login.append("-Xssl.ca.location=second.crt")
        for index in range(3):
            wait_for_success("the renewal", "kcat", "-Lb", f"kafka-{index}.{DOMAIN}", *login)

        take_down(kubelet, "kafka-0")
        assert_stopped(kubelet, {"kafka-0": "It is safe"})
        upgrade(r"--set=config.num\.partitions=2")
        wait_for_hook("kafka-2", "reject writes: records-0")
        round_trip(server, *login, record="second")
        assert not kubelet.ended
        kubelet.unschedulable.clear()
        wait_until_ready()
        assert_stopped(kubelet, {f"kafka-{it}": "It is safe" for it in range(3)})
        assert read(server, *login) == ["first", "second"]


def kerberos() -> None:
    """Pods with a read-only file system log in to each other, also from their hooks."""
    Path("krb5.conf").write_text(KRB5)
    tool = ["env", "KRB5_CONFIG=krb5.conf", "KRB5_KDC_PROFILE=krb5.conf"]
    output(*tool, "kdb5_util", "create", "-s", "-P", "master-secret")
    for principal in (f"kafka/kafka-{it}.{DOMAIN}" for it in range(3)):
        output(*tool, "kadmin.local", "addprinc", "-randkey", principal)
        output(*tool, "kadmin.local", "ktadd", "-k", "kafka.keytab", principal)
    secret = resource(
        "Secret", "sasl", stringData={"jaas.conf": KERBEROS_JAAS, "krb5.conf": KRB5},
        data={"kafka.keytab": base64.b64encode(Path("kafka.keytab").read_bytes()).decode()},
    )
    kdc = background("kdc.log", *tool, "krb5kdc", "-n")
    with kdc, control_plane(), running_kubelet() as kubelet:
        accepted("POST", f"{CORE}/secrets", secret)
        install(*SMALL, "--set=sasl.secretName=sasl,sasl.kerberos=true")
        wait_until_ready()
        login = [
            f"-bkafka-1.{DOMAIN}:9092", "-Xsecurity.protocol=SASL_PLAINTEXT",
            "-Xsasl.kerberos.keytab=/etc/kafka/secrets/sasl/kafka.keytab",
            f"-Xsasl.kerberos.principal=kafka/kafka-0.{DOMAIN}",
        ]
        for line in ["topic create records -r 3", "produce -t records"]:
            podman("exec", "-i", "kafka-0-ringlog", "ringlog", *line.split(), *login, stdin="first")
        delete_pod("kafka-2")
        assert_stopped(kubelet, {"kafka-2": "It is safe"})
        rejected("Kerberos turned on or off", "--set=sasl.kerberos=false")


def deleted_pods() -> None:
    """Deletes two pods at once, then all, and then the release while a pod is down."""
    with control_plane(), running_kubelet() as kubelet:
        kubelet.unschedulable = {"kafka-1", "kafka-2"}
        install(*SMALL)
        wait_for("the liveness probe", lambda: get("kafka-0", 9640, "/healthz")[0] == 200)
        assert get("kafka-0", 9640, "/readyz")[0] == 503
        kubelet.unschedulable.clear()
        wait_until_ready()
        assert "only to loopback clients" in get("kafka-0", 9640, "/slow-requests")[1]
        round_trip(address("kafka-0"))

        kubelet.unschedulable = {"kafka-1", "kafka-2"}
        delete_pod("kafka-1")
        delete_pod("kafka-2")
        wait_for("one pod to stop", lambda: kubelet.ended)
        (other,) = kubelet.running - {"kafka-0"}
        wait_for_hook(other, "1 of 3 voters")
        round_trip(address("kafka-0"), record="second")
        kubelet.unschedulable.clear()
        assert_stopped(kubelet, {"kafka-1": "It is safe", "kafka-2": "It is safe"})
        wait_until_ready()

        # The hooks must not read this, because their nodes have not.
        unreadable = {"data": {"server.properties": "listeners=?"}}
        original = find(f"{CORE}/configmaps/kafka")["data"]
        accepted("PATCH", f"{CORE}/configmaps/kafka", unreadable)
        kubelet.unschedulable = set(kubelet.running)
        accepted("DELETE", f"{CORE}/pods")
        assert_stopped(kubelet, {f"kafka-{it}": "whole cluster|It is safe" for it in range(3)})
        accepted("PATCH", f"{CORE}/configmaps/kafka", {"data": original})
        kubelet.unschedulable.clear()
        wait_until_ready()
        assert read(address("kafka-1")) == ["first", "second"]

        take_down(kubelet, "kafka-0")
        kubelet.ended.clear()
        output(TOOLS / "helm", "uninstall", "kafka")
        assert_stopped(kubelet, {"kafka-1": "whole cluster", "kafka-2": "whole cluster"})


def scaling() -> None:
    def ringlog(line: str) -> str:
        return podman("exec", "kafka-0-ringlog", "ringlog", *line.split())

    with control_plane(), running_kubelet() as kubelet:
        install(*SMALL)
        wait_until_ready()
        upgrade("--set=replicas=4")
        wait_until_ready(4)
        assert not kubelet.ended
        assert re.search(r'"voters":\[(\{[^}]*\},?){3}\]', ringlog("cluster status --json"))
        ringlog("topic create records -p 4 -r 3")
        round_trip(address("kafka-3"))

        rejected("kafka-drained", "--set=replicas=3")
        assert "broker 3 is not drained" in kubelet.ended.pop().log
        assert find(STATEFUL_SET)["spec"]["replicas"] == 4
        ringlog(r"config alter --broker default --set cluster.balance.interval.ms=1000")
        ringlog("cluster drain 3")
        upgrade("--set=replicas=3")
        assert "are drained" in kubelet.ended.pop(0).log
        assert_stopped(kubelet, {"kafka-3": "It is safe"})
        ringlog("cluster decommission 3 --yes")
        assert read(address("kafka-0")) == ["first"]


def impossible_changes() -> None:
    """Follows the steps that the chart prints. No pod runs."""

    def follow(message: str) -> None:
        steps = re.findall(r"(?m)^  (kubectl .*)", message)
        assert steps, message
        for step in steps:
            output("sh", "-c", f"PATH={TOOLS}:$PATH; {step}")

    output(TOOLS / "helm", "lint", "--strict", CHART, f"--set=image={IMAGE}")
    with control_plane():
        install("--set=storage.size=1024Mi", r"--set=config.broker\.rack=null")
        assert "broker.rack" not in str(find(f"{CORE}/configmaps/kafka")["data"])
        wait_for("the pods", lambda: len(pods()) == 3)
        root = resource("Pod", "root", spec={**pods()[0]["spec"], "securityContext": {}})
        assert "violates PodSecurity" in api("POST", f"{CORE}/pods", root)[1]
        upgrade()
        for message, values in [
            ("at least 3", "replicas=1"),
            ("whole number", "stopWaitSeconds=10m"),
            ("neither shrink", "storage.size=1G"),
            ("nor change their class", "storage.className=fast"),
            ("cluster.id=", "clusterId=AAAAAAAAAAAAAAAAAAAAAQ"),
            ("controller.quorum.voters=", "clusterDomain=example.org"),
            ("log.dirs=", r"config.log\.dirs=/var/lib/ringlog/data"),
            ("--cascade=foreground", "sasl.secretName=sasl"),
        ]:
            rejected(message, f"--set={values}")
        protocols = r"BROKER:PLAINTEXT\,CONTROLLER:PLAINTEXT\,OUTSIDE:SSL"
        upgrade("--dry-run=server", rf"--set=config.listener\.security\.protocol\.map={protocols}")

        # Only a bound claim of a class with expansion can grow.
        storage_class = resource("StorageClass", "any", provisioner="a", allowVolumeExpansion=True)
        storage_class["apiVersion"] = "storage.k8s.io/v1"
        accepted("POST", "/apis/storage.k8s.io/v1/storageclasses", storage_class)
        claims = [f"{CORE}/persistentvolumeclaims/data-kafka-{it}" for it in range(3)]
        for claim in claims:
            accepted("PATCH", claim, {"spec": {"storageClassName": "any"}})
            accepted("PATCH", f"{claim}/status", {"status": {"phase": "Bound"}})
        before = [it["metadata"]["uid"] for it in pods()]
        follow(rejected("from 1Gi to 1.5Gi", "--set=storage.size=1.5Gi"))
        upgrade("--set=storage.size=1.5Gi")
        assert {find(it)["spec"]["resources"]["requests"]["storage"] for it in claims} == {"1536Mi"}
        wait_for("the adoption", lambda: find(STATEFUL_SET)["status"].get("updatedReplicas") == 3)
        assert [it["metadata"]["uid"] for it in pods()] == before

        follow(rejected("could not reach the others", "--set=tls.secretName=tls"))
        upgrade("--set=tls.secretName=tls")
        assert all(find(it) for it in claims)


def earlier_release() -> None:
    """Upgrades a release of the previous chart and image, and rolls it back."""
    chart = build_earlier() / CHART.relative_to(ROOT)
    with control_plane(), running_kubelet() as kubelet:
        install("--set=resources.limits.memory=512Mi", chart=chart, image=EARLIER_IMAGE)
        wait_until_ready()
        records = [str(it) for it in range(1000)]
        output("kcat", "-Pb", address("kafka-0"), "-t", "records", stdin="\n".join(records))
        upgrade(f"--set=image={IMAGE}")
        wait_until_ready()
        assert [(it.hook_code, it.exit_code) for it in kubelet.ended] == [(None, 0)] * 3
        round_trip(address("kafka-1"), record="new")

        kubelet.ended.clear()
        output(TOOLS / "helm", "rollback", "kafka")
        wait_until_ready()
        assert_stopped(kubelet, {f"kafka-{it}": "It is safe" for it in range(3)})
        assert read(address("kafka-2")) == [*records, "new"]


CHECKS = [impossible_changes, secure_updates, kerberos, deleted_pods, scaling, earlier_release]
