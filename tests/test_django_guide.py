"""The blocks of the Django guide, copied into a site, do what the guide says."""

import re
import subprocess
import sys

import pytest

from tests.pages import ROOT, read

SET_UP = """
import django
from django.conf import settings
from django.core.management import call_command
from django.test import RequestFactory

settings.configure(
    CACHES=CACHES,
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "dynacache.contrib.django.Transactions"],
    ALLOWED_HOSTS=["testserver"],
)
django.setup()
call_command("migrate")

def build_report():
    return "built"

def page():
    return home(RequestFactory().get("/")).content
"""
CHECKS = """
assert cache.get("report") == "built"
first_page = page()
assert page() == first_page

user = User.objects.create(username="ada")
assert get_user(user.id) == get_user(user.id) == user
assert get_user.statistics().loads == 1
rename(user.id, "Ada")
assert get_user(user.id).first_name == "Ada"

from django.core.cache import caches
caches["sessions"].set("login", "ada")
cache.clear()
assert caches["sessions"].get("login") == "ada"
assert page() != first_page
get_user(user.id)
assert get_user.statistics().loads == 3
"""


@pytest.mark.slow
def test_a_site_made_of_the_examples(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CACHE_URL", "memory:///pages")
    monkeypatch.setenv("SESSIONS_URL", "memory:///sessions")
    guide = read(ROOT / "docs/guides/django.md").replace("dynacache://127.0.0.1:7400", "memory://")
    blocks = re.findall(r"^```py\n(.*?)^```", guide, re.DOTALL | re.MULTILINE)
    settings = [block for block in blocks if "CACHES" in block]
    application = [block for block in blocks if block not in settings]
    program = "".join([*settings, SET_UP, *application, CHECKS])
    ran = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False, cwd=ROOT)
    assert ran.returncode == 0, ran.stderr
