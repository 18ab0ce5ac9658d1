"""The lines of docs/connect/drivers.md for Rails and PHP, with Debian's packages."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from lab import isolation
from lab.features.drivers import application_cluster
from lab.features.examples import DOCS
from lab.processes import PATIENCE, wait_for

PACKAGES = "php-cli", "php-pgsql", "ruby-activerecord", "ruby-pg"
INSTALLED = all(Path("/usr/share/doc", name).exists() for name in PACKAGES)
pytestmark = [pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces"),
              pytest.mark.skipif(not INSTALLED, reason="needs scripts/install-dependencies --drivers")]

BLOCKS = dict(re.findall(r"^```(yaml|php)\n(.*?)^```", (DOCS / "connect/drivers.md").read_text(), re.M | re.S))
WRITE = "insert into writes default values returning host(inet_server_addr())"
RAILS = f"""
require "active_record"; require "erb"; require "yaml"
ActiveRecord::Base.establish_connection(YAML.load(ERB.new(STDIN.read).result)["production"])
puts ActiveRecord::Base.connection.select_value("{WRITE}")
"""


def servers_that_take_a_write(cluster):
    rails = BLOCKS["yaml"].replace("10.0.0.100", cluster.host)
    php = BLOCKS["php"].replace("10.0.0.1,10.0.0.2,10.0.0.3", ",".join(node.address for node in cluster.nodes))
    php = f'<?php {php} echo $db->query("{WRITE}")->fetchColumn();'
    variables = {**os.environ, "DATABASE_PASSWORD": cluster.password, "PGPORT": str(cluster.nodes[0].pg_port)}
    return [subprocess.run(command, input=text, env=variables, text=True, stdout=subprocess.PIPE, check=True,
                           timeout=25 * PATIENCE).stdout.strip()
            for command, text in ((["/usr/bin/ruby", "-e", RAILS], rails), (["/usr/bin/php"], php))]


def test_a_new_connection_finds_the_primary():
    with application_cluster(pgbouncer=False) as cluster:
        first = cluster.settle()
        assert first is cluster.nodes[0] and servers_that_take_a_write(cluster) == [cluster.host, first.address]
        first.machine.pull_cable()

        def holds_the_address(node):
            return any(row.get("vip", {}).get("held") and row["name"] == node.name
                       for row in node.rest("/cluster")[1]["members"])

        second = wait_for(lambda: next(filter(holds_the_address, cluster.nodes[1:]), None), "a new primary")
        assert servers_that_take_a_write(cluster) == [cluster.host, second.address]
