"""Cached functions keep the tenants of django-tenants apart."""

import subprocess
import sys

import pytest

from tests.processes.nodes import ROOT

pytestmark = [pytest.mark.processes, pytest.mark.slow]


@pytest.mark.usefixtures("postgres_programs")
def test_a_site_with_tenants():
    """Its settings cannot be undone, so its cases have a process of their own."""
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "tests/processes/django_tenant_site.py"]
    subprocess.run(command, cwd=ROOT, check=True)
