"""A certificate authority for tests."""

import os

from lab.processes import run


class Authority:
    """Signs certificates for nodes."""

    def __init__(self, cluster, name, days=2):
        self.days = str(days)
        self.cluster, self.directory = cluster, os.path.join(cluster.directory, name)
        cluster.make_directory(self.directory)
        self.certificate, self.key = self.path("ca.crt"), self.path("ca.key")
        run(["openssl", "req", "-x509", "-days", self.days, "-subj", f"/CN={name}", *self.new(self.key),
             "-out", self.certificate])
        cluster.give(self.certificate)

    def path(self, name):
        return os.path.join(self.directory, name)

    @staticmethod
    def new(key):
        return ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout", key]

    def section(self, name):
        """`raft` of a node's configuration, with a certificate for this name."""
        certificate, key, request = (self.path(name + end) for end in (".crt", ".key", ".csr"))
        run(["openssl", "req", "-subj", f"/CN={name}", *self.new(key), "-out", request])
        signer = ["-CA", self.certificate, "-CAkey", self.key, "-set_serial", "1", "-days", self.days]
        run(["openssl", "x509", "-req", "-in", request, *signer, "-out", certificate])
        for path in (certificate, key):
            self.cluster.give(path)
        return {"password": None, "certfile": certificate, "keyfile": key, "cafile": self.certificate}
