"""SeaweedFS as an S3 server.

`python3 -m tests.compat.tiering.seaweedfs` prints a broker's settings for a new server, and serves
until SIGTERM or Ctrl-C. Its arguments are additional options of `weed server`.
"""

import json
import os
import signal
import sys
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from .s3_server import HOST, S3Server, free_ports

SERVICES = ("master", "volume", "filer", "s3")
LISTENERS = [f"{service}.port{kind}" for service in SERVICES for kind in ("", ".grpc")]


class SeaweedFs(S3Server):
    def __init__(self, directory: Path, options: Sequence[str] = ()) -> None:
        self.options = options
        self.ports = dict(zip(LISTENERS, free_ports(len(LISTENERS)), strict=True))
        super().__init__("seaweedfs", directory, self.ports["s3.port"])
        credentials = {"accessKey": self.access_key_id, "secretKey": self.secret_access_key}
        identity = {
            "name": "ringlog", "credentials": [credentials],
            "actions": ["Admin", "Read", "Write", "List"],
        }
        (self.directory / "s3.json").write_text(json.dumps({"identities": [identity]}))

    def command(self) -> list[str]:
        return [
            str(self.programs / "weed"), "-logtostderr", "server", "-dir=data", f"-ip={HOST}",
            f"-ip.bind={HOST}", *(f"-{name}={port}" for name, port in self.ports.items()),
            "-master.telemetry=false", "-master.telemetry.url=", "-master.volumeSizeLimitMB=1024",
            "-master.electionTimeout=1s", "-volume.max=200", "-volume.preStopSeconds=0",
            "-filer", "-filer.localSocket=filer.sock", "-s3", "-s3.localSocket=s3.sock",
            "-s3.config=s3.json", "-s3.iam=false", "-s3.port.iceberg=0", *self.options,
        ]

    def kill(self) -> None:
        super().kill()
        # No option moves these sockets.
        for service in SERVICES:
            port = self.ports[f"{service}.port.grpc"]
            Path(f"/tmp/seaweedfs-{service}-grpc-{port}.sock").unlink(missing_ok=True)


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with (
        tempfile.TemporaryDirectory(prefix="seaweedfs-") as directory,
        SeaweedFs(Path(directory), sys.argv[1:]).running() as server,
        suppress(KeyboardInterrupt),
    ):
        settings = (f"{key}={value}" for key, value in server.broker_settings("test").items())
        print(f"# To stop the server: kill {os.getpid()}", *settings, sep="\n", flush=True)
        signal.pause()


if __name__ == "__main__":
    main()
