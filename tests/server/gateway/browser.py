"""Headless Chromium, which can reach only loopback."""

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import attrs
from selenium.common import ElementNotInteractableException, NoSuchElementException, StaleElementReferenceException
from selenium.webdriver import Chrome, ChromeOptions, ChromeService
from selenium.webdriver.common.by import By
from selenium.webdriver.remote.webelement import WebElement

from tests.processes.nodes import HOST, until

_FLAGS = (
    "--headless",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-dev-shm-usage",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
    "--no-proxy-server",
    f"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE {HOST}",
)


@attrs.frozen
class Browser:
    driver: Chrome

    def __getitem__(self, selector: str) -> WebElement:
        return self.driver.find_element(By.CSS_SELECTOR, selector)

    def texts(self, selector: str) -> list[str]:
        """The text of each matching element that is visible."""
        script = "return [...document.querySelectorAll(arguments[0])].filter(e => e.checkVisibility())"
        return self.driver.execute_script(f"{script}.map(e => e.textContent)", selector)

    def wait_for(self, selector: str, *parts: str) -> None:
        """Wait until a visible element contains all these pieces of text."""
        try:
            until(lambda: any(all(part in text for part in parts) for text in self.texts(selector)), 60, selector)
        except AssertionError as error:
            raise AssertionError(f"{selector}: got {self.texts(selector)}, expected {parts}") from error

    def press(self, selector: str, key: str) -> None:
        """Press a key once on an element that a refresh may replace, as when a troubled node's row moves up."""

        def is_pressed() -> bool:
            try:
                self[selector].send_keys(key)
            except (ElementNotInteractableException, NoSuchElementException, StaleElementReferenceException):
                return False
            return True

        until(is_pressed, 60, f"{selector} takes a key")

    def resize(self, width: int, height: int) -> None:
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)

    def console(self) -> list[dict[str, Any]]:
        """The warnings and errors since the last call."""
        return self.driver.get_log("browser")

    def requests(self) -> list[str]:
        """The URLs requested since the last call."""
        events = [json.loads(line["message"])["message"] for line in self.driver.get_log("performance")]
        return [event["params"]["request"]["url"] for event in events if event["method"] == "Network.requestWillBeSent"]


@contextmanager
def chromium(browser_path: str, driver_path: str) -> Iterator[Browser]:
    """Start a browser with an empty profile."""
    options = ChromeOptions()
    options.binary_location = browser_path
    for flag in _FLAGS:
        options.add_argument(flag)
    if os.geteuid() == 0:
        options.add_argument("--no-sandbox")  # Chromium does not start as root without it
    options.set_capability("goog:loggingPrefs", {"browser": "WARNING", "performance": "INFO"})
    with Chrome(options, ChromeService(driver_path)) as driver:
        yield Browser(driver)
