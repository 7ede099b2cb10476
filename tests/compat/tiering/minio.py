"""MinIO as an S3 server, with a built-in KMS key."""

import base64
import hashlib
import secrets
from pathlib import Path
from urllib.parse import quote
from xml.etree import ElementTree

from .s3_server import BUCKET, S3Server, free_ports

KMS_KEY = "ringlog-key"


class MinIo(S3Server):
    def __init__(self, directory: Path) -> None:
        super().__init__("minio", directory, free_ports(1)[0])
        key = base64.b64encode(secrets.token_bytes(32)).decode()
        self.environment |= {
            "MINIO_ROOT_USER": self.access_key_id, "MINIO_ROOT_PASSWORD": self.secret_access_key,
            "MINIO_KMS_SECRET_KEY": f"{KMS_KEY}:{key}",
            "MINIO_BROWSER": "off", "MINIO_UPDATE": "off", "MINIO_CALLHOME_ENABLE": "off",
        }

    def command(self) -> list[str]:
        program = str(self.programs / "minio")
        return [program, "server", "--quiet", "--address", self.address, "data"]

    def header(self, key: str, name: str) -> str | None:
        """Returns one header of an object."""
        path = quote(f"/{BUCKET}/{key}")
        return self.send("HEAD", path, self.signed_headers("HEAD", path, ""))[0][name]

    def temporary_key(self) -> dict[str, str]:
        """Returns a new key that is valid only with its session token."""
        body = b"Action=AssumeRole&Version=2011-06-15"
        digest = hashlib.sha256(body).hexdigest()
        headers = self.signed_headers("POST", "/", "", service="sts", payload=digest)
        headers["content-type"] = "application/x-www-form-urlencoded"
        document = ElementTree.fromstring(self.send("POST", "/", headers, body)[1])
        names = ("AccessKeyId", "SecretAccessKey", "SessionToken")
        return {name: document.findtext(f".//{{*}}{name}", "") for name in names}
