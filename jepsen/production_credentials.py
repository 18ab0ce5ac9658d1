"""Certificates and password verifiers for the production profile."""

import base64
import hashlib
import hmac
import os

from hosts import CLOCK_LIBRARY
from lab import processes


class Authority:
    """A certificate authority in a directory that the PostgreSQL user owns."""

    def __init__(self, directory: str) -> None:
        self.directory = directory
        self.certificate, self.key = self._create("ca", "-addext", "keyUsage=critical,keyCertSign")

    def issue(self, name: str, address: str) -> dict[str, str]:
        """A host's files, under the keys that the sections `raft` and `restapi` use."""
        certificate, key = self._create(
            name,
            *("-CA", self.certificate, "-CAkey", self.key),
            *("-addext", "basicConstraints=CA:FALSE"),
            *("-addext", f"subjectAltName=DNS:{name},IP:{address}"),
        )
        return {"certfile": certificate, "keyfile": key, "cafile": self.certificate}

    def _create(self, name: str, *options: str) -> tuple[str, str]:
        certificate, key = (os.path.join(self.directory, name + suffix) for suffix in (".crt", ".key"))
        command = ["openssl", "req", "-x509", "-days", "30", "-subj", f"/CN={name}", "-out", certificate, *options]
        command += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout", key]
        # Backdated, because the clock fault sets a host back by up to a day.
        processes.run(command, env=processes.environment(LD_PRELOAD=CLOCK_LIBRARY, FAKETIME="-2d"))
        return certificate, key


def cheap_verifier(password: str) -> str:
    """A SCRAM verifier (RFC 5802) with one iteration. With the usual 4096, logins use most of a run's CPU time."""
    salt = os.urandom(16)
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, 1)
    stored_key = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server_key = hmac.digest(salted, b"Server Key", "sha256")
    return "SCRAM-SHA-256$1:{}${}:{}".format(*(base64.b64encode(p).decode() for p in (salt, stored_key, server_key)))
