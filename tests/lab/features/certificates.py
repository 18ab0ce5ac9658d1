"""A certificate authority for tests."""

import os

from lab.processes import run


class Authority:
    """Signs certificates for nodes. `env` is that of openssl, for example with another clock."""

    def __init__(self, cluster, name, days=2, env=None):
        self.directory, self.days, self.env = os.path.join(cluster.directory, name), days, env
        cluster.make_directory(self.directory)
        self.certificate, self.key = self._create("ca", name, "-addext", "keyUsage=critical,keyCertSign")

    def _create(self, file, name, *options):
        certificate, key = (os.path.join(self.directory, file + suffix) for suffix in (".crt", ".key"))
        run(["openssl", "req", "-x509", "-days", self.days, "-subj", f"/CN={name}", "-out", certificate, *options,
             "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout", key], env=self.env)
        return certificate, key

    def issue(self, name, address=None):
        """A host's files, under the keys that the sections `raft` and `restapi` use."""
        names = ["-addext", f"subjectAltName=DNS:{name},IP:{address}"] if address else []
        certificate, key = self._create(name, name, "-CA", self.certificate, "-CAkey", self.key,
                                        "-addext", "basicConstraints=CA:FALSE", *names)
        return {"certfile": certificate, "keyfile": key, "cafile": self.certificate}

    def section(self, name):
        """`raft` of a node's configuration, with a certificate for this name."""
        return {"password": None, **self.issue(name)}
