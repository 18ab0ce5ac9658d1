"""The steps that start or end an agent, which is systemd's work on a real host."""

from lab.cluster import Cluster
from lab.features import procedures
from lab.host import Host, init_cluster, token
from lab.processes import wait_for
from survey.site import STEP_LIMIT_S, Site


def init(_: Site) -> None:
    with Cluster(size=0) as cluster:
        init_cluster(lambda **_: cluster, size=1)


def join(site: Site) -> None:
    Host(site.cluster, f"n{len(site.cluster.nodes) + 1}").join(token(site.primary, "create")["token"])


def remove_newest(site: Site) -> None:
    site.cluster.cli("remove", "--force", site.cluster.nodes[-1].name, node=site.primary)


def reset_newest(site: Site) -> None:
    host = site.cluster.nodes[-1]
    site.cluster.cli("reset", "--force", node=host)


def stop_newest(site: Site) -> None:
    site.cluster.nodes[-1].stop()


def forget_newest(site: Site) -> None:
    site.cluster.drop_node(site.cluster.nodes[-1])


def stop_standby(site: Site) -> None:
    site.standby.stop()
    site.run('stop "$PLAIN_STANDBY"')


def start_standby(site: Site) -> None:
    site.standby.start()
    wait_for(lambda: site.standby.status("/readiness") == 200, f"{site.standby} to stream", STEP_LIMIT_S)


def restart_agent(site: Site) -> None:
    result = procedures.restart_agent(site.cluster, site.standby)
    assert result.returncode == 0, result


def kill_and_start_agent(site: Site) -> None:
    site.standby.kill_agent()
    start_standby(site)


def lose_majority(site: Site) -> None:
    """Only the standby survives."""
    for node in site.cluster.nodes:
        if node is not site.standby:
            node.kill_all()
    site.run('stop "$PLAIN_PRIMARY" immediate')
    wait_for(lambda: not site.standby.rest("/cluster")[1].get("quorum"), "the loss of the majority")


def take_over(site: Site) -> None:
    lost = [f"--lost={node.name}" for node in site.cluster.nodes if node is not site.standby]
    site.cluster.cli("takeover", *lost, node=site.standby, limit=STEP_LIMIT_S)
