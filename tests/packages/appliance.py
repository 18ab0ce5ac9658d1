"""The commands of docs/install.md."""

import re
from concurrent.futures import ThreadPoolExecutor


def install(deb, databases, witnesses=()):
    def on(host):
        host.put(deb)
        host.run(f"sudo -E apt -y install {'--no-install-recommends' if host in witnesses else ''} ./pgquorum_*.deb")

    with ThreadPoolExecutor() as pool:
        list(pool.map(on, [*databases, *witnesses]))


def at_a_terminal(host, command):
    """The user agrees to stop the PostgreSQL cluster that Debian's package has started."""
    return host.text(f"echo y | script --quiet --return --command '{command}' /dev/null")


def join_command(said):
    """The one that `init` has printed."""
    return re.search(r"sudo pgquorum join \S+", said)[0]


def new_token(member, options=""):
    return member.text(f"sudo pgquorum token create {options} 2>/dev/null")
