"""A local OpenID Connect provider. OpenSSL signs its tokens."""

import base64
import hashlib
import json
import secrets
import time
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

from driver import process
from web_monitor.servers import Receiver

CLIENT, SECRET = "monitor", "client-secret"
Claims = dict[str, Any]


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class JsonHandler(BaseHTTPRequestHandler):
    server: Receiver

    def respond(self, body: object, status: int = 200) -> None:
        """Sends bytes as HTML, and anything else as JSON."""
        is_page = isinstance(body, bytes)
        self.send_response(status)
        self.send_header("content-type", "text/html" if is_page else "application/json")
        self.end_headers()
        self.wfile.write(body if is_page else json.dumps(body).encode())

    def log_message(self, *_: object) -> None:
        pass


class Provider(JsonHandler):
    """Logs in whoever posts `claims`. Three of them are instructions instead: `userinfo` holds
    the claims of that endpoint, `alg` names the algorithm, and `signed` replaces the signed text.
    """

    key: Path
    jwk: Claims
    grants: dict[str, Claims] = {}
    userinfo: dict[str, Claims] = {}

    @classmethod
    def rotate_key(cls, directory: Path) -> None:
        cls.key = directory / "provider.key"
        process.run(["openssl", "genrsa", "-out", cls.key, "2048"])
        modulus = process.run(["openssl", "rsa", "-in", cls.key, "-noout", "-modulus"])
        number = encode(bytes.fromhex(modulus.decode().split("=")[1]))
        cls.jwk = {"kty": "RSA", "use": "sig", "kid": number[:8], "n": number, "e": "AQAB"}

    @property
    def issuer(self) -> str:
        # Another site than the monitor's 127.0.0.1, so that SameSite applies to the callback.
        return f"http://localhost:{self.server.port}"

    def do_GET(self) -> None:
        endpoints = ("authorization_endpoint", "token_endpoint", "userinfo_endpoint", "jwks_uri")
        match urlsplit(self.path).path:
            case "/.well-known/openid-configuration":
                self.respond({name: f"{self.issuer}/{name}" for name in endpoints} | {
                    "issuer": self.issuer, "response_types_supported": ["code"],
                    "subject_types_supported": ["public"],
                    "id_token_signing_alg_values_supported": ["RS256", "none"],
                })
            case "/jwks_uri":
                self.respond({"keys": [self.jwk]})
            case "/userinfo_endpoint":
                self.respond(self.userinfo[self.headers["authorization"].removeprefix("Bearer ")])
            case _:
                self.respond(b"<form method=post><input name=claims><button>Go</button></form>")

    def do_POST(self) -> None:
        form = dict(parse_qsl(self.rfile.read(int(self.headers["content-length"])).decode()))
        if self.path == "/token_endpoint":
            self.redeem(form)
            return
        request, code = dict(parse_qsl(urlsplit(self.path).query)), secrets.token_hex()
        self.grants[code] = request | form
        query = urlencode({"code": code, "state": request["state"]})
        self.send_response(303)
        self.send_header("location", f"{request['redirect_uri']}?{query}")
        self.end_headers()

    def redeem(self, form: dict[str, str]) -> None:
        grant, now = self.grants.pop(form["code"], {}), int(time.time())
        basic = "Basic " + base64.b64encode(f"{CLIENT}:{SECRET}".encode()).decode()
        challenge = encode(hashlib.sha256(form["code_verifier"].encode()).digest())
        given = (self.headers["authorization"], challenge, form["redirect_uri"])
        if given != (basic, grant.get("code_challenge"), grant.get("redirect_uri")):
            self.respond({"error": "invalid_grant"}, 400)
            return
        claims = {"iss": self.issuer, "aud": CLIENT, "iat": now, "exp": now + 600}
        claims |= {"nonce": grant["nonce"]} | json.loads(grant["claims"])
        access = secrets.token_hex()
        self.userinfo[access] = {"sub": claims["sub"]} | claims.pop("userinfo", {})
        header = {"alg": claims.pop("alg", "RS256"), "kid": self.jwk["kid"]}
        text = ".".join(encode(json.dumps(part).encode()) for part in (header, claims))
        sign = ["openssl", "dgst", "-sha256", "-sign", self.key]
        signature = process.run(sign, claims.get("signed", text).encode())
        token = f"{text}.{encode(signature) if header['alg'] == 'RS256' else ''}"
        self.respond({"access_token": access, "token_type": "Bearer", "id_token": token})
