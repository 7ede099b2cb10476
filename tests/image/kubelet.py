"""Stands in for a kubelet: runs the API server's pods with Podman, and reports their status.

It runs preStop hooks and updates mounted secrets and ConfigMaps as a kubelet does. A hosts file
stands in for the cluster's DNS. It restarts no container, and runs no liveness probe.
"""

import base64
import contextlib
import copy
import http.client
import json
import secrets
import subprocess
import threading
import traceback
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from engine import attempt, logs, output, podman
from kubernetes import CORE, NAMESPACE, accepted, api, find, resource

POLL_INTERVAL_S = 0.5
HOSTS_SIZE = 4096


@dataclass
class Ended:
    """How a pod has ended. A pod without a hook has the hook code None."""

    name: str
    hook_code: int | None
    hook_output: str
    exit_code: int
    log: str


def address(name: str) -> str:
    ordinal = name.removeprefix("kafka-")
    return f"10.90.0.{10 + int(ordinal) if ordinal.isdigit() else 99}"


def get(name: str, port: int, path: str) -> tuple[int, str]:
    """Sends an HTTP request to a pod. The status is 0 if it cannot be reached."""
    connection = http.client.HTTPConnection(address(name), port, timeout=5)
    with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    return 0, ""


def project(directory: Path, volume: Any) -> None:
    """Writes a secret or ConfigMap behind the link `..data`, and swaps that after a change."""
    if "secret" in volume:
        found = find(f"{CORE}/secrets/{volume['secret']['secretName']}")
        files = found and {key: base64.b64decode(it) for key, it in found["data"].items()}
    else:
        found = find(f"{CORE}/configmaps/{volume['configMap']['name']}")
        files = found and {key: it.encode() for key, it in found["data"].items()}
    version = found and directory / f"..{found['metadata']['resourceVersion']}"
    if not version or version.exists():
        return
    version.mkdir(parents=True)
    for name, content in files.items():
        (version / name).write_bytes(content)
        if not (directory / name).is_symlink():
            (directory / name).symlink_to(f"..data/{name}")
    (directory / "..new").symlink_to(version.name)
    (directory / "..new").rename(directory / "..data")


class Kubelet:
    def __init__(self) -> None:
        # These pods stay pending, as if their machine were down.
        self.unschedulable: set[str] = set()
        self.running: set[str] = set()
        self.ended: list[Ended] = []
        self.errors: list[str] = []
        self.is_closed = threading.Event()
        self.directory = Path(f"kubelet-{secrets.token_hex(4)}").resolve()
        self.directory.mkdir()
        (self.directory / "nsswitch.conf").write_text("hosts: files\n")
        self.hosts = self.directory / "hosts"
        self.hosts.touch()
        self.hosts_lock = threading.Lock()

    def is_open(self) -> bool:
        return not self.is_closed.wait(POLL_INTERVAL_S)

    def publish_names(self) -> None:
        """Overwrites the file in one write, so that no lookup sees it empty."""
        with self.hosts_lock, self.hosts.open("r+") as file:
            names = sorted(self.running) if find(f"{CORE}/services/kafka-nodes") else []
            domain = f"kafka-nodes.{NAMESPACE}.svc.cluster.local"
            lines = ["127.0.0.1 localhost", *(f"{address(it)} {it}.{domain}" for it in names)]
            file.write("\n".join(lines).ljust(HOSTS_SIZE, "\n"))

    def watch(self) -> None:
        threads: dict[str, threading.Thread] = {}
        while self.is_open():
            self.publish_names()
            for pod in accepted("GET", f"{CORE}/pods")["items"]:
                name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
                if uid not in threads and name not in self.unschedulable:
                    threads[uid] = threading.Thread(target=self.run_pod, args=[pod])
                    threads[uid].start()
        podman("pod", "rm", "-af", "-t", "0")
        for thread in threads.values():
            thread.join()

    def run_pod(self, pod: Any) -> None:
        try:
            self.start(pod)
            self.stop(self.supervise(pod))
        except Exception:
            if not self.is_closed.is_set():
                self.errors.append(traceback.format_exc())

    def project_volumes(self, pod: Any) -> dict[str, Path]:
        paths = {}
        for volume in pod["spec"]["volumes"]:
            if "persistentVolumeClaim" not in volume:
                paths[volume["name"]] = self.directory / pod["metadata"]["uid"] / volume["name"]
                project(paths[volume["name"]], volume)
        return paths

    def start(self, pod: Any) -> None:
        name, spec = pod["metadata"]["name"], copy.deepcopy(pod["spec"])
        binding = resource("Binding", name, target={"name": "machine"})
        accepted("POST", f"{CORE}/pods/{name}/binding", binding)
        (container,) = spec["containers"]
        # Podman would publish the ports on the host, and run the probe itself.
        for key in ["ports", "livenessProbe"]:
            container.pop(key, None)
        for variable in container["env"]:
            if "value" in variable:
                variable["value"] = variable["value"].replace("$(POD_NAME)", name)
        paths = self.project_volumes(pod)
        for file in ["hosts", "nsswitch.conf"]:
            paths[file] = self.directory / file
            container["volumeMounts"].append({"name": file, "mountPath": f"/etc/{file}"})
        spec["volumes"] = [it for it in spec["volumes"] if it["name"] not in paths]
        spec["volumes"] += [{"name": k, "hostPath": {"path": str(it)}} for k, it in paths.items()]
        document = json.dumps(resource("Pod", name, spec={**spec, "restartPolicy": "Never"}))
        self.running.add(name)
        self.publish_names()
        podman("kube", "play", "--network=pods", f"--ip={address(name)}", "-", stdin=document)

    def supervise(self, pod: Any) -> Any:
        """Reports the status until the pod is deleted or its job ends, and returns the pod."""
        name, reported = pod["metadata"]["name"], None
        probe = pod["spec"]["containers"][0].get("readinessProbe")
        if not probe:
            phase = "Succeeded" if podman("wait", f"{name}-ringlog") == "0" else "Failed"
            return {**pod, "status": {"phase": phase}}
        while self.is_open() and "deletionTimestamp" not in pod["metadata"]:
            self.project_volumes(pod)
            is_ready = get(name, probe["httpGet"]["port"], probe["httpGet"]["path"])[0] == 200
            if is_ready != reported:
                conditions = [{"type": "Ready", "status": str(is_ready)}]
                status = {"status": {"phase": "Running", "conditions": conditions}}
                accepted("PATCH", f"{CORE}/pods/{name}/status", status)
                reported = is_ready
            pod = find(f"{CORE}/pods/{name}")
        return pod

    def stop(self, pod: Any) -> None:
        name = pod["metadata"]["name"]
        container, hook_code, hook_output = f"{name}-ringlog", None, ""
        if self.is_closed.is_set():
            return
        self.project_volumes(pod)
        if lifecycle := pod["spec"]["containers"][0].get("lifecycle"):
            hook = subprocess.run(
                ["podman", "exec", container, *lifecycle["preStop"]["exec"]["command"]],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                timeout=pod["spec"]["terminationGracePeriodSeconds"],
            )
            hook_code, hook_output = hook.returncode, hook.stdout + hook.stderr
        attempt("podman", "stop", "-t", "60", container)
        exit_code = int(podman("inspect", "-f", "{{.State.ExitCode}}", container))
        ended = Ended(name, hook_code, hook_output, exit_code, logs(container))
        podman("pod", "rm", "-f", "-t", "0", name)
        self.running.remove(name)
        self.ended.append(ended)
        if "deletionTimestamp" in pod["metadata"]:
            api("DELETE", f"{CORE}/pods/{name}?gracePeriodSeconds=0")
        else:
            accepted("PATCH", f"{CORE}/pods/{name}/status", {"status": pod["status"]})


@contextlib.contextmanager
def running_kubelet() -> Iterator[Kubelet]:
    kubelet = Kubelet()
    podman("network", "create", "--subnet=10.90.0.0/24", "pods")
    output("mount", "--bind", kubelet.hosts, "/etc/hosts")
    thread = threading.Thread(target=kubelet.watch)
    thread.start()
    try:
        yield kubelet
    except Exception:
        for name in sorted(kubelet.running):
            print(f"---- {name}\n{logs(f'{name}-ringlog')[-2000:]}")
        for it in kubelet.ended:
            print(f"---- ended: {it.name}, {it.exit_code}, hook {it.hook_code}\n{it.hook_output}")
        raise
    finally:
        kubelet.is_closed.set()
        thread.join()
        output("umount", "/etc/hosts")
        podman("network", "rm", "-f", "pods")
        assert not kubelet.errors, "\n".join(kubelet.errors)
