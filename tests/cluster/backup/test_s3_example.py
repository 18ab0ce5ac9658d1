"""Runs the command for S3 of docs/backup/backups.md, with MinIO as the server."""

import shlex

from lab.features import s3
from lab.features.backups import backup, backup_json
from lab.features.examples import examples
from lab.host import init_cluster


def test_backups_to_s3(make_cluster):
    (command,) = [each.commands for each in examples("backup/backups.md") if each.heading == "To S3"]
    cluster = init_cluster(make_cluster, 1)
    bucket = s3.Bucket(cluster)
    words = shlex.split(command.replace("\\\n", "").replace("BUCKET", bucket.data.name))[3:]
    words[words.index("--s3-endpoint") + 1] = bucket.endpoint
    done = backup(cluster, *words, f"--s3-ca-file={bucket.ca_file}", input=f"{s3.KEY}\n{s3.SECRET}\n")
    assert "passphrase  " in done.stderr and "init --from-backup 's3://backups/pgquorum'" in done.stdout
    assert len(backup_json(cluster, "list")["backups"]) == 1
