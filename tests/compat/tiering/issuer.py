"""A mock of STS, a container's agent and IMDSv2, for the requests that botocore sends to them."""

import json
import secrets
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl

from .s3_server import HOST

ROLE_ARN = "arn:aws:iam::123456789012:role/broker"
ROLES_PATH = "/latest/meta-data/iam/security-credentials/"
LIFETIME_S = 4


class Issuer(ThreadingHTTPServer):
    def __init__(self, new_key: Callable[[], dict[str, str]]) -> None:
        super().__init__((HOST, 0), Request)
        self.new_key = new_key
        # The web identity or authorization token that it accepts. None rejects all requests.
        self.token: str | None = None
        self.session = secrets.token_urlsafe()
        self.issued: list[dict[str, str]] = []

    def issue(self) -> dict[str, str]:
        self.issued.append(self.new_key())
        expiry = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + LIFETIME_S))
        return self.issued[-1] | {"Expiration": expiry}


class Request(BaseHTTPRequestHandler):
    server: Issuer

    def log_message(self, *_: object) -> None:
        pass

    def respond(self, status: int, body: str = "") -> None:
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def do_POST(self) -> None:
        form = dict(parse_qsl(self.rfile.read(int(self.headers["content-length"])).decode()))
        action = "AssumeRoleWithWebIdentity"
        expected = {
            "Action": action, "Version": "2011-06-15", "RoleArn": ROLE_ARN,
            "WebIdentityToken": self.server.token,
        }
        if not form.pop("RoleSessionName", "") or form != expected:
            # The broker must not log the token that this quotes.
            error = f"<Code>InvalidIdentityToken</Code><Message>{form}</Message>"
            return self.respond(400, f"<ErrorResponse><Error>{error}</Error></ErrorResponse>")
        body = "".join(f"<{name}>{it}</{name}>" for name, it in self.server.issue().items())
        for name in ("Credentials", f"{action}Result", f"{action}Response"):
            body = f"<{name}>\n{body}\n</{name}>"
        self.respond(200, body)

    def do_PUT(self) -> None:
        lifetime_s = int(self.headers.get("x-aws-ec2-metadata-token-ttl-seconds", 0))
        if self.path != "/latest/api/token" or not 1 <= lifetime_s <= 21_600:
            return self.respond(400)
        self.respond(200, self.server.session)

    def do_GET(self) -> None:
        header, expected = "x-aws-ec2-metadata-token", self.server.session
        if self.path == "/v1/credentials":
            header, expected = "authorization", self.server.token
        if not self.server.token or self.headers[header] != expected:
            return self.respond(401)
        if self.path == ROLES_PATH:
            return self.respond(200, "broker")
        if self.path not in ("/v1/credentials", f"{ROLES_PATH}broker"):
            return self.respond(404)
        key = self.server.issue()
        key["Token"] = key.pop("SessionToken")
        self.respond(200, json.dumps({"Code": "Success", **key}))
