"""The dashboard in Chromium."""

import base64
import os
import shutil

import pytest

from lab.processes import wait_for


def login(username, password):
    return {"Authorization": "Basic " + base64.b64encode(f"{username}:{password}".encode()).decode()}


ADMIN = login("admin", "dashboard secret")


class Page:
    def __init__(self, driver, webdriver):
        self.driver, self.actions, self.keys = driver, webdriver.ActionChains, webdriver.Keys

    def open(self, node):
        self.driver.get(f"http://{node.address}:{node.rest_port}/dashboard")

    def log_in(self, host):
        """Opens the page of a host made by `init` or `join`. That needs HTTPS, with the cluster's own authority."""
        self.driver.execute_cdp_cmd("Security.setIgnoreCertificateErrors", {"ignore": True})
        self.authorize(login(**host.settings()["restapi"]["authentication"]))
        self.driver.get(f"https://{host.address}:{host.rest_port}/dashboard")

    def read(self, selector, what="innerText"):
        script = "return [...document.querySelectorAll(arguments[0])].map((e) => e[arguments[1]])"
        return self.driver.execute_script(script, selector, what)

    def shows(self, selector, text):
        wait_for(lambda: any(text in found for found in self.read(selector)), f"{text!r} in {selector}")

    def events(self, words):
        """The rows of "Recent events" that have these words."""
        return [text for text in self.read("#events td") if words in text]

    def level(self, *expected):
        wait_for(lambda: self.read("#verdict", "className")[0] in expected, f"a verdict of {expected}")

    def button(self, label, member=None):
        within = f"//tr[@data-key='{member.name}']" if member else "//header"
        path = f"{within}//button[.='{label}']"
        return wait_for(lambda: self.driver.find_elements("xpath", path), f"the button {label!r}")[0]

    def ask(self, label, member=None):
        """Returns the question, and leaves it open."""
        self.button(label, member).click()
        return self.read("#question")[0]

    def press(self, label, member=None, confirm=True):
        question = self.ask(label, member)
        self.driver.find_element("css selector", "#confirm" if confirm else "dialog [autofocus]").click()
        return question

    def type(self, *keys):
        self.actions(self.driver).send_keys(*keys).perform()

    def focused(self):
        return self.driver.switch_to.active_element

    def wait_refresh(self):
        before = self.read("header")
        wait_for(lambda: self.read("header") != before, "a refresh")

    def resize(self, width, height):
        metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)

    def authorize(self, headers=None):
        """Stands in for the browser's password dialog, which a headless browser does not have."""
        self.driver.execute_cdp_cmd("Network.enable", {})
        self.driver.execute_cdp_cmd("Network.setExtraHTTPHeaders", {"headers": ADMIN if headers is None else headers})


@pytest.fixture
def page(tmp_path):
    from selenium import webdriver  # only here, because the import is slow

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
        yield Page(driver, webdriver)
        assert [entry for entry in driver.get_log("browser") if entry["source"] != "network"] == []
    finally:
        driver.quit()
