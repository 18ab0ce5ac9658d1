"""The hosts of the production profile: conf/pgquorum.yml plus paths, TLS, archiving and the drawn settings."""

import os
import re
import ssl
from typing import Any

import yaml

from jepsen.hosts import production_settings
from jepsen.hosts.credentials import cheap_verifier
from jepsen.hosts.plain import CLOCK_LIBRARY, Host, Lab
from jepsen.plans.operator import Operator
from lab.cluster import PASSWORD, ROOT, merge
from lab.features.certificates import Authority
from lab.plain_postgres import bin_dir, major
from lab.processes import environment, wait_for
from lab.sql import query

SAMPLE = os.path.join(ROOT, "conf", "pgquorum.yml")
CLIENT_ROLE, POOL_ROLE = "jepsen", "jepsen_pool"
REPAIRS = {"auto_reinit_per_day": 4}  # as `init` sets it


class ProductionHost(Host):
    def __init__(self, lab: "ProductionLab", name: str, address: str) -> None:
        super().__init__(lab, name, address)
        self.tls = lab.authority.issue(name, address)

    def config(self) -> Any:
        lab = self.cluster
        initdb = [*lab.sample["bootstrap"]["initdb"], {"waldir": self.wal}]
        parameters = dict(lab.settings)
        if "wal_segment_size" in parameters:
            initdb.append({"wal-segsize": parameters.pop("wal_segment_size").removesuffix("MB")})
        verified = {"sslmode": "verify-ca", "sslrootcert": self.tls["cafile"]}
        own = {
            "name": self.name,
            "log": {"trace": os.path.join(self.directory, "trace")},
            "raft": {
                "self_addr": self.peer_address,
                "partner_addrs": [host.peer_address for host in lab.founders if host is not self],
                "data_dir": self.raft,
                "password": None,
                "auto_reseed": True,
                **self.tls,
            },
            "restapi": {"connect_address": f"{self.address}:{self.rest_port}", **self.tls},
            "bootstrap": {"dcs": merge(lab.dcs, {"postgresql": {"parameters": parameters}}), "initdb": initdb},
            "postgresql": {
                "connect_address": f"{self.address}:{self.pg_port}",
                "data_dir": self.data,
                "bin_dir": bin_dir(),
                "basebackup": [{"waldir": self.wal}],
                "authentication": {role: verified for role in lab.sample["postgresql"]["authentication"]},
                "parameters": {
                    **self.extra["postgresql"]["parameters"],
                    "ssl": "on",
                    "ssl_cert_file": self.tls["certfile"],
                    "ssl_key_file": self.tls["keyfile"],
                    "log_directory": os.path.join(self.directory, "pglog"),
                    "log_filename": "postgresql.log",
                },
            },
        }
        return merge(lab.sample, own)

    def dsn(self, **more: Any) -> Any:
        return super().dsn(**{"user": CLIENT_ROLE, "sslmode": "require", "gssencmode": "disable", **more})


class ProductionLab(Lab):
    prefix = "10.0.0."  # the sample's network, so that its pg_hba rules apply unchanged
    node_type = ProductionHost

    def __init__(self, seed: int, overrides: dict[str, str], ttl: int, dcs: dict[str, Any], **options: Any) -> None:
        """`overrides` replace drawn settings; an empty value removes one."""
        with open(SAMPLE, encoding="utf-8") as file:
            self.sample = yaml.safe_load(re.sub(r"password_file: \S+", f"password: {PASSWORD}", file.read()))
        settings = {**production_settings.draw(seed, major()), **overrides}
        self.settings = {name: value for name, value in settings.items() if value}
        super().__init__(ttl=ttl, dcs=merge(self.sample["bootstrap"]["dcs"], {**REPAIRS, **dcs, "ttl": ttl}), **options)
        self.operator = Operator(self.nodes)

    def make_nodes(self, names: list[str]) -> Any:
        # Backdated, because the clock fault sets a host back by up to a day.
        self.authority = Authority(self, "tls", days=30, env=environment(LD_PRELOAD=CLOCK_LIBRARY, FAKETIME="-2d"))
        self.https = ssl.create_default_context(cafile=self.authority.certificate)
        self.api_login = self.sample["restapi"]["authentication"]
        return super().make_nodes(names)

    def start(self) -> None:
        super().start()
        wait_for(self.create_roles, "a first primary on which to create the clients' roles", 120)
        self.operator.start()

    def create_roles(self) -> bool:
        primary = self.primary()
        if primary is None:
            return False
        pinned = production_settings.for_clients(major())
        statements = ["begin read write"]
        for role, rights in ((CLIENT_ROLE, "superuser"), (POOL_ROLE, "nosuperuser")):
            statements.append(f"drop role if exists {role}")
            statements.append(f"create role {role} login {rights} password '{cheap_verifier(PASSWORD)}'")
            statements += [f"alter role {role} set {name} = '{value}'" for name, value in pinned.items()]
        superuser = self.sample["postgresql"]["authentication"]["superuser"]
        query(primary.dsn(user=superuser["username"]), "; ".join([*statements, "commit"]))
        return True

    def verdicts(self) -> dict[str, list[str]]:
        return {"profile": [f"{node}: {problem}" for node in self.nodes for problem in self.deviations(node)]}

    def deviations(self, node: ProductionHost) -> list[str]:
        """Where a running server differs from what the profile claims to test."""
        # The clients' role overrides some settings, so the configuration files count as well.
        applied = node.sql("select lower(name), setting from pg_file_settings where applied")
        applied += node.sql("select lower(name), current_setting(name) from pg_settings")
        found = [f"{name} is not {value}" for name, value in self.settings.items() if (name, value) not in applied]
        lines = node.value("select pg_read_file(current_setting('hba_file'))").splitlines()
        rules = [line for line in lines if line and not line.startswith("#")]
        if rules != self.sample["postgresql"]["pg_hba"]:
            found.append(f"pg_hba.conf differs from the sample: {rules}")
        plain = node.sql("select application_name from pg_stat_replication join pg_stat_ssl using (pid) where not ssl")
        return found + [f"{name} replicates without TLS" for name, in plain]

    def remarks(self) -> list[str]:
        settings = "; ".join(f"{name}={value}" for name, value in self.settings.items())
        steps = "; ".join(self.operator.steps) or "none"
        return [f"settings: {settings}", f"manual steps: {steps}", self.operator.reinits()]
