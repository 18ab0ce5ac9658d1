"""Hosts that are configured by editing a file, as before `pgquorum init` existed."""

import yaml

from lab.backends.systemd import SUBNET

DATA = "/var/lib/postgresql/data"


def install_postgresql(host):
    host.run("mkdir /etc/postgresql-common /etc/postgresql-common/createcluster.d;"
             "echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.d/none.conf;"
             "apt-get -q -y install postgresql")


def configure(host, hosts, **parameters):
    config = {
        "scope": "main",
        "name": host.name,
        "restapi": {"listen": f"{host.address}:8008"},
        "raft": {
            "self_addr": f"{host.address}:7008",
            "partner_addrs": [f"{other.address}:7008" for other in hosts if other is not host],
            "password": "the shared secret of the test",
        },
        "bootstrap": {"dcs": {}},
        "postgresql": {
            "listen": f"{host.address}:5432",
            "connect_address": f"{host.address}:5432",
            "data_dir": DATA,
            "bin_dir": host.text("echo /usr/lib/postgresql/*/bin"),
            "authentication": {
                "superuser": {"username": "postgres", "password": "the superuser's password"},
                "replication": {"username": "replicator", "password": "the standbys' password"},
            },
            "parameters": parameters,
            "pg_hba": ["local all all peer", f"host all,replication all {SUBNET}.0/24 scram-sha-256"],
        },
    }
    host.path("/root/pgquorum.yml").write_text(yaml.safe_dump(config))
    host.run("install -d -o postgres -g postgres -m 700 /etc/pgquorum;"
             "install -o postgres -g postgres -m 600 pgquorum.yml /etc/pgquorum/")
