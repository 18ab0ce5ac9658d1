"""The dashboard in Chromium, against a real cluster."""

import base64
import os
import shutil

import pytest

import isolation
from pgbouncers import one_per_node, running, wait_routed
from processes import wait_for
from vip_cluster import IPV4, Machine, VipCluster

webdriver = pytest.importorskip("selenium.webdriver", reason="needs Debian's python3-selenium")

HOSTILE = "<img src=x onerror=\"document.title='injected'\">"


class Page:
    def __init__(self, driver):
        self.driver = driver

    def open(self, node):
        self.driver.get(f"http://{node.address}:{node.rest_port}/dashboard")

    def read(self, selector, what="innerText"):
        script = "return [...document.querySelectorAll(arguments[0])].map((e) => e[arguments[1]])"
        return self.driver.execute_script(script, selector, what)

    def shows(self, selector, text):
        wait_for(lambda: any(text in found for found in self.read(selector)), f"{text!r} in {selector}")

    def level(self, expected):
        wait_for(lambda: self.read("#summary", "className") == [expected], f"a summary of class {expected!r}")

    def button(self, label, card=None):
        within = f"//article[.//b='{card.name}']" if card else ""
        path = f"{within}//button[.='{label}']"
        return wait_for(lambda: self.driver.find_elements("xpath", path), f"the button {label!r}")[0]

    def press(self, label, card=None, confirm=True):
        self.button(label, card).click()
        question = self.driver.switch_to.alert
        text = question.text
        (question.accept if confirm else question.dismiss)()
        return text

    def authorize(self, credentials):
        """Stands in for the browser's password dialog, which a headless browser does not have."""
        header = {"Authorization": "Basic " + base64.b64encode(credentials.encode()).decode()}
        self.driver.execute_cdp_cmd("Network.enable", {})
        self.driver.execute_cdp_cmd("Network.setExtraHTTPHeaders", {"headers": header})


@pytest.fixture
def page(tmp_path):
    if not shutil.which("chromium") or not shutil.which("chromedriver"):
        pytest.skip("needs Debian's chromium and chromium-driver")
    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium")
    options.set_capability("goog:loggingPrefs", {"browser": "SEVERE"})
    flags = "headless disable-gpu disable-quic no-first-run disable-background-networking disable-component-update"
    for flag in [*flags.split(), "disable-sync", "no-proxy-server", f"user-data-dir={tmp_path}"]:
        options.add_argument(f"--{flag}")
    if os.geteuid() == 0:
        options.add_argument("--no-sandbox")
    driver = webdriver.Chrome(service=webdriver.chrome.service.Service(shutil.which("chromedriver")), options=options)
    try:
        yield Page(driver)
        assert [entry for entry in driver.get_log("browser") if entry["source"] != "network"] == []
    finally:
        driver.quit()


def test_healthy_cluster_and_its_buttons(make_cluster, page):
    cluster = make_cluster(ttl=10)
    for node in cluster.nodes:
        node.extra = {
            "tags": {"rack": HOSTILE, "clonefrom": True},
            "restapi": {"authentication": {"username": "admin", "password": "dashboard secret"}},
        }
        node.write_config()
    cluster.start().wait_healthy()
    first, second = cluster.primary(), cluster.standbys()[0]
    page.open(second)
    wait_for(lambda: len(page.read(".node.good")) == 3, "three healthy members")
    page.level("")
    page.shows(".node.leader", first.name)
    page.shows(".node dd", f"rack: {HOSTILE}")
    assert page.read("img") == []

    page.authorize("admin:dashboard secret")
    assert first.name in page.press("Switch over to it", second, confirm=False)
    assert page.read("#said") == [""]

    # A click is lost if an update replaces the button between press and release.
    button = page.button("Switch over to it", second)
    page.driver.execute_script("show()")
    assert button.is_displayed()

    page.press("Switch over to it", second)
    assert cluster.wait_primary(other_than=first) is second
    page.shows(".node.leader", second.name)
    page.shows("#history", f"Switchover from {first.name}")
    page.shows("#history", "promote ")
    cluster.wait_healthy()

    page.press("Pause")
    page.shows("#summary", "Maintenance mode")
    assert first.rest("/config")[1]["pause"] is True
    page.press("Resume")
    page.level("")
    wait_for(lambda: "pause" not in first.rest("/config")[1], "the end of the pause")

    postmaster = second.postmaster()
    page.press("Restart PostgreSQL", second)
    page.shows("#said", "restarted successfully")
    assert second.postmaster() not in (None, postmaster)


def test_degraded_leaderless_and_disconnected(shared, page):
    primary = shared.primary()
    watched, other = shared.standbys()
    page.open(watched)
    page.shows("#facts", "3 of 3 voters")

    other.kill_all()
    page.shows("#facts", "2 of 3 voters")
    page.level("warn")
    page.shows(".node", "unreachable")
    wait_for(lambda: page.read(".node button").count("Switch over to it") == 1, "one switchover button")

    primary.kill_all()
    page.shows("#facts", "1 of 3 voters")
    page.level("bad")
    page.shows(".node", "last known leader")
    assert page.read(".node.leader") == []
    assert "Switch over to it" not in page.read(".node button")

    watched.kill_all()
    page.shows("#summary", "does not answer")
    shared.start().wait_healthy()
    page.level("")


def test_pgbouncer(make_cluster, page):
    cluster = make_cluster(size=1)
    poolers = one_per_node(cluster)
    (pooler,) = poolers.values()
    with running([pooler]):
        page.open(wait_routed(cluster.start(), poolers))
        page.shows(".node.good dl", "PgBouncer\nactive")
        page.level("")
        pooler.kill()
        page.shows(".node.warn dl", "PgBouncer\nunreachable")
        page.shows(".node p", f"PgBouncer at {pooler.directory}:{pooler.port}: ")
        page.level("warn")


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_virtual_ip(page):
    with VipCluster(size=2, ttl=10) as cluster:
        cluster.start().wait_healthy()
        (second,) = cluster.standbys()
        page.open(second)
        page.shows(".node.leader dd", f"{IPV4} on eth0")
        cluster.cli("switchover", "--force")
        page.shows("#history", "route ")
        holders = [card.split()[0] for card in page.read(".node") if IPV4 in card]
        assert holders == [second.name]
        stranger = Machine(cluster.network, 50)
        try:
            stranger.ip("address", "add", IPV4, "dev", "eth0")
            page.shows(".node.warn", f"Another machine ({stranger.mac})")
            page.level("warn")
        finally:
            stranger.close()
