"""Draws the guide's picture of a report again: ``python -m tests.sim.report.guide_picture``. It needs Chromium."""

import shutil
import tempfile
from pathlib import Path

from sim.play.command import play
from tests.pages import ROOT
from tests.server.gateway.browser import chromium

FRAME = """
    const rows = diagram.rows;
    const first = rows.find((row) => row.label === "set v3");
    const conflict = rows.find((row) => row.why);
    diagram.select(conflict);
    const head = diagram.box.firstChild.offsetHeight;
    const height = conflict.element.offsetTop + conflict.element.offsetHeight - first.element.offsetTop;
    diagram.box.style.maxHeight = `${head + height + 2}px`;
    diagram.box.scrollTop = first.element.offsetTop - head;
    byId("keyboard").hidden = true;
    byId("key-view").style.padding = "12px";
    byId("key-view").scrollIntoView();
"""


def main():
    with tempfile.TemporaryDirectory() as folder, chromium(*map(shutil.which, ("chromium", "chromedriver"))) as browser:
        report = Path(folder, "repair.html")
        play("repair", report=report, timeline="k1")
        browser.resize(1280, 1600)
        browser.driver.get(report.as_uri())
        browser.driver.execute_script(FRAME)
        browser["#key-view"].screenshot(str(ROOT / "docs/images/simulator-report.png"))


if __name__ == "__main__":
    main()
