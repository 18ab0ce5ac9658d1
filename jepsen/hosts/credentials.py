"""Password verifiers for the clients of the production and init profiles."""

import base64
import hashlib
import hmac
import os


def cheap_verifier(password: str) -> str:
    """A SCRAM verifier (RFC 5802) with one iteration. With the usual 4096, logins use most of a run's CPU time."""
    salt = os.urandom(16)
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, 1)
    stored_key = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server_key = hmac.digest(salted, b"Server Key", "sha256")
    return "SCRAM-SHA-256$1:{}${}:{}".format(*(base64.b64encode(p).decode() for p in (salt, stored_key, server_key)))
