"""A private Podman, the image under test, and what the checks share."""

import contextlib
import os
import re
import resource
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
INSTALLED = ROOT / "target/image"
TOOLS = INSTALLED / "tools/bin"
# Testcontainers for Node and Python take the tag for a version of Confluent's image.
IMAGE = "localhost/ringlog:8.0.0"
# The last release whose image ignores KAFKA_LOG_DIR, and whose pods stop without a check.
EARLIER_RELEASE, EARLIER_COMMIT = "0.6.0", "9db3cb9b"
EARLIER_IMAGE = f"localhost/ringlog:{EARLIER_RELEASE}"
SOCKET = "/run/podman.sock"
READY = "Transitioning from RECOVERY to RUNNING"
DEADLINE_S = 180

# The stand-in for Debian's image has these programs of the host.
BASE_PROGRAMS = (
    "sh bash rm cp install sleep sed cat hostname grep awk cut chmod ln tee true nc "
    "useradd groupadd"
)

Word = str | Path


def attempt(*command: Word, stdin: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=DEADLINE_S)


def output(*command: Word, stdin: str = "") -> str:
    result = attempt(*command, stdin=stdin)
    assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr}"
    return result.stdout.strip()


def podman(*arguments: Word, stdin: str = "") -> str:
    return output("podman", *arguments, stdin=stdin)


def wait_for(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(1)


def wait_for_success(what: str, *command: Word) -> None:
    wait_for(what, lambda: attempt(*command).returncode == 0)


@contextlib.contextmanager
def background(log: str, *command: Word) -> Iterator[subprocess.Popen[bytes]]:
    with (
        open(log, "wb") as file,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=file, stderr=file) as process,
    ):
        try:
            yield process
        except Exception:
            print(f"---- {log}\n{Path(log).read_text()[-2000:]}")
            raise
        finally:
            process.kill()


def logs(name: str) -> str:
    result = attempt("podman", "logs", name)
    return result.stdout + result.stderr


def wait_for_log(name: str, text: str = READY) -> None:
    def is_printed() -> bool:
        if text in logs(name):
            return True
        assert podman("inspect", "-f", "{{.State.Running}}", name) == "true", f"{name} has exited"
        return False

    wait_for(f"`{text}` from {name}", is_printed)


def read(server: str, *options: str, topic: str = "records") -> list[str]:
    return output("kcat", "-b", server, *options, "-Ceq", "-t", topic).split()


def round_trip(server: str, *options: str, record: str = "first") -> None:
    output("kcat", "-b", server, *options, "-P", "-t", "records", stdin=record)
    assert record in read(server, *options)


def configure() -> None:
    """Keeps Podman's state in the working directory and this process's namespaces."""
    assert os.getpid() == 2, "this process must be the first child in new namespaces"
    output("ip", "link", "set", "lo", "up")
    # A bridge's MAC address can change when a container leaves. Unless it is announced, the other
    # containers cannot reach the name server for up to a minute.
    Path("/proc/sys/net/ipv4/conf/all/arp_notify").write_text("1")
    for path in ["/run", "/dev/shm", "/var/lib", "/var/cache"]:
        output("mount", "-t", "tmpfs", "none", path)
    work, (_, file_count) = Path.cwd(), resource.getrlimit(resource.RLIMIT_NOFILE)
    (work / "containers.conf").write_text(f"""
        [containers]
        cgroups = "no-conmon"
        log_driver = "k8s-file"
        default_ulimits = ["nofile={file_count}:{file_count}", "nproc=4096:4096"]
        [engine]
        runtime = "runc"
        cgroup_manager = "cgroupfs"
        events_logger = "file"
        pull_policy = "never"
        [network]
        network_backend = "netavark"
        network_config_dir = "{work}/networks"
    """)
    (work / "storage.conf").write_text(f"""
        [storage]
        driver = "overlay"
        graphroot = "{work}/storage"
        runroot = "/run/storage"
    """)
    (work / "docker").mkdir()
    (work / "docker/config.json").write_text("{}")
    for name in ["CONTAINER_HOST", "CONTAINER_CONNECTION", "DOCKER_CONTEXT"]:
        os.environ.pop(name, None)
    os.environ.update(
        CONTAINERS_CONF=f"{work}/containers.conf",
        CONTAINERS_STORAGE_CONF=f"{work}/storage.conf",
        DOCKER_CONFIG=f"{work}/docker",
        DOCKER_HOST=f"unix://{SOCKET}",
        KUBECONFIG=f"{work}/kubeconfig",
        TESTCONTAINERS_CHECKS_DISABLE="true",
        TESTCONTAINERS_CONNECTION_MODE="docker_host",
        TESTCONTAINERS_HOST_OVERRIDE="127.0.0.1",
        TESTCONTAINERS_RYUK_DISABLED="true",
    )


def import_base(programs: Path) -> None:
    base = Path("base")
    for directory in ["etc", "tmp", "usr/bin"]:
        (base / directory).mkdir(parents=True)
    (base / "tmp").chmod(0o1777)
    (base / "bin").symlink_to("usr/bin")
    for name in BASE_PROGRAMS.split():
        shutil.copy(shutil.which(name) or name, base / "usr/bin")
    shutil.copy("/bin/true", base / "usr/bin/apt-get")
    # The image installs this library, which `ringlog` loads on demand.
    kerberos = next(Path("/usr/lib").glob("*/libgssapi_krb5.so.2"))
    needed = output("ldd", programs / "ringlog", kerberos, *(base / "usr/bin").iterdir())
    libraries = {kerberos, *re.findall(r"(/\S+) \(0x", needed)}
    output("cp", "-L", "--parents", "-t", base, "/etc/login.defs", *libraries)
    (base / "etc/passwd").write_text("root:x:0:0::/:/bin/sh\n")
    (base / "etc/group").write_text("root:x:0:\n")
    output("tar", "-cf", "base.tar", "-C", base, ".")
    podman("import", "-c", "ENV PATH=/usr/local/bin:/usr/bin", "base.tar", "localhost/base")


def build(tag: str, dockerfile: str, programs: dict[str, Path], source: Path = ROOT) -> None:
    """Builds the last stage on the stand-in base. The other programs are empty files."""
    context = Path("context")
    shutil.rmtree(context, ignore_errors=True)
    shutil.copytree(source / "packaging/image", context / "packaging/image")
    built = context / "src/target/dist"
    built.mkdir(parents=True)
    for name in ["ringlog", "ringlog-monitor", "bench"]:
        (built / name).touch(0o755)
    for name, program in programs.items():
        output("strip", "-o", built / name, program)
    stage = re.split(r"(?m)^FROM .*", dockerfile)[-1].replace("--from=build ", "")
    (context / "Dockerfile").write_text(f"FROM localhost/base{stage}")
    podman("build", "--pull=never", "--layers=false", "--network=none", "-t", tag, context)


def build_earlier() -> Path:
    """Builds the previous release's image, and returns a directory with its `packaging`."""
    source = Path("earlier").resolve()
    if not source.exists():
        source.mkdir()
        archive = source / "source.tar"
        output(
            "git", "-C", ROOT, "archive", "-o", archive, EARLIER_COMMIT, "Dockerfile", "packaging"
        )
        output("tar", "-xf", archive, "-C", source)
        program = ROOT / f"target/releases/ringlog-{EARLIER_RELEASE}"
        build(EARLIER_IMAGE, (source / "Dockerfile").read_text(), {"ringlog": program}, source)
    return source
