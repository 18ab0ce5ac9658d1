"""Scripts and substitute programs that an agent runs."""

import os

from lab.plain_postgres import bin_dir
from lab.sql import query


def capabilities(status):
    """The inheritable, permitted, effective and ambient sets in the text of /proc/PID/status."""
    fields = dict(line.split(":\t", 1) for line in status.splitlines() if line.startswith("Cap"))
    return [int(fields[name], 16) for name in ("CapInh", "CapPrm", "CapEff", "CapAmb")]


def fill(text, *places):
    """Put the values of this machine in place of the sample's; each must stand in it."""
    for old, new in places:
        assert old in text, f"{old!r} is not in the sample"
        text = text.replace(old, new)
    return text


def sql(plain, *statements):
    query(plain.dsn(), *statements)


def script(cluster, name, text):
    path = os.path.join(cluster.directory, name)
    with open(path, "w", encoding="utf-8") as file:
        file.write("#!/bin/sh -e\n" + text)
    os.chmod(path, 0o755)
    return path


def own_binaries(node, **programs):
    """A directory for `bin_dir` with PostgreSQL's programs, some of them replaced by shell scripts."""
    directory = os.path.join(node.directory, "bin")
    node.cluster.make_directory(directory)
    for name in os.listdir(bin_dir()):
        path = os.path.join(directory, name)
        if name in programs:
            with open(path, "w", encoding="utf-8") as file:
                file.write("#!/bin/sh\n" + programs[name])
            os.chmod(path, 0o755)
        else:
            os.symlink(os.path.join(bin_dir(), name), path)
    node.extra = {"postgresql": {"bin_dir": directory}}
    node.write_config()
