"""The backup repositories of the life profile. `storage` is where the test sees their files."""

import os
from pathlib import Path

from lab.cluster import PASSWORD
from lab.features import s3


class Place:
    """A directory on shared storage, which every host mounts as `path`."""

    holder = None  # the member that has the only copy

    def __init__(self, lab, name, encrypted):
        self.storage = Path(self.holder.repository_disk.path if self.holder else f"{lab.directory}/storage", name)
        self.repository = self.path = os.path.join(lab.directory, "mounts", name)
        self.access = []  # options
        self.stanza = "main"
        self.passphrases = {self.stanza: lab.secret_file(PASSWORD)} if encrypted else {}  # files, by stanza
        self.damage = None  # its description, and the backups that there were
        lab.make_directory(str(self.storage))
        self.sync()

    def sync(self):
        """Keeps a power cut of the holder from undoing what the test has done to the files."""
        if self.holder:
            self.holder.repository_disk.sync()

    @property
    def keys(self):
        return ["--passphrase-file", self.passphrases[self.stanza]] if self.stanza in self.passphrases else []

    def mounted_by(self, _host):
        return True

    def backups(self):
        return {path.parent.name for path in self.storage.glob(f"backup/{self.stanza}/2*/backup.manifest")}


class MemberPlace(Place):
    """A disk of one member, which is a witness if there is one. A spare host borrows it for a restore."""

    def __init__(self, lab, name, encrypted):
        self.holder = (lab.witnesses or lab.nodes)[-1]
        super().__init__(lab, name, encrypted)
        self.repository = f"member:{self.holder}{self.path}"

    def mounted_by(self, host):
        return host is self.holder or host.name.startswith("spare")


class BucketPlace(Place):
    """MinIO stores each object as a directory of the same name."""

    def __init__(self, lab, name, encrypted):
        super().__init__(lab, name, encrypted)
        server = lab.minio = lab.minio or s3.Server(lab, lab.own_address)
        self.storage = server.data / name
        self.repository = self.path = f"s3://{server.data.name}/{name}"
        self.access = ["--s3-endpoint", server.endpoint, "--s3-ca-file", server.ca_file,
                       "--s3-key-file", lab.secret_file(s3.KEY), "--s3-secret-file", lab.secret_file(s3.SECRET)]

    def mounted_by(self, _host):
        return False


PLACES = {"directory": Place, "member": MemberPlace, **({"s3": BucketPlace} if s3.PROGRAM else {})}
