"""Runs Java applications as processes that a test can kill."""

import subprocess
from pathlib import Path

from driver.clients import TOOLS

STOP_TIMEOUT_S = 120
JARS = TOOLS / "applications"
STREAMS_JARS = TOOLS / "streams"


class JavaProcess:
    """A process that can be started again after it has ended."""

    def __init__(self, classpath: str, main: str, stem: Path, arguments: list[object]) -> None:
        self.log = stem.with_suffix(".log")
        self.command = [
            "java", "-Xmx512M", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
            # RocksDB unpacks its library there, and a killed process does not remove it.
            f"-Djava.io.tmpdir={stem.parent}", "-Dorg.slf4j.simpleLogger.showDateTime=true",
            "-cp", classpath, main, *map(str, arguments),
        ]
        self.process: subprocess.Popen[bytes] | None = None

    def start(self, *more: str) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [*self.command, *more], stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def check_alive(self) -> None:
        if self.process.poll() is not None:
            raise RuntimeError(f"exit code {self.process.returncode}; see {self.log}")

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(STOP_TIMEOUT_S)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()


class Jvm(JavaProcess):
    """An application that takes a properties file."""

    def __init__(
        self, main: str, stem: Path, properties: dict[str, object], jars: Path = JARS
    ) -> None:
        file = stem.with_suffix(".properties")
        file.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
        super().__init__(f"{jars}/*:{jars}", main, stem, [file])
