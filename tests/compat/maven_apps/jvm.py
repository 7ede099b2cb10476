"""Runs an application from target/compat/applications."""

import subprocess
from pathlib import Path

from driver.clients import TOOLS

STOP_TIMEOUT_S = 120
JARS = TOOLS / "applications"


class Jvm:
    """A process that takes a properties file and can be started again after it has ended."""

    def __init__(self, main: str, stem: Path, properties: dict[str, object]) -> None:
        self.log = stem.with_suffix(".log")
        file = stem.with_suffix(".properties")
        file.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
        self.command = [
            "java", "-Xmx512M", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
            # RocksDB unpacks its library there, and a killed process does not remove it.
            f"-Djava.io.tmpdir={stem.parent}", "-Dorg.slf4j.simpleLogger.showDateTime=true",
            "-cp", f"{JARS}/*:{JARS}", main, file,
        ]
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(STOP_TIMEOUT_S)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
