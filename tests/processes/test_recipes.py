"""The files in docs/deploy are valid, and their options are those of this release."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from dynacache.cli.app import app
from dynacache.config import Config, PersistenceConfig
from dynacache.server.settings import load_config
from dynacache.server.workers.division import divide
from dynacache.server.workers.supervisor import _stop_limit_s
from tests.processes.nodes import ROOT
from tests.processes.recipes import FOLDER, container, guide_text, manifests, pod_arguments

SCRIPTS = Path(sysconfig.get_path("scripts"))


def run(*command, **environment):
    return subprocess.run(command, capture_output=True, text=True, timeout=240, env=os.environ | environment)


def config_of(arguments, environment=None):
    _, bound, _ = app.parse_args(arguments, exit_on_error=False, print_error=False)
    options = bound.arguments["options"]
    return load_config(options.config, options.overrides(), environment or {})


@pytest.mark.slow
def test_the_manifests_match_the_kubernetes_schema(tmp_path):
    text = (FOLDER / "kubernetes.yaml").read_text()
    (tmp_path / "wrong.yaml").write_text(text.replace("maxUnavailable", "maxUnavailible"))
    validate = (sys.executable, "-m", "kubernetes_validate", "--strict")
    result = run(*validate, FOLDER / "kubernetes.yaml")
    assert (result.returncode, result.stdout.count("passed for resource")) == (0, len(manifests())), result
    assert run(*validate, tmp_path / "wrong.yaml").returncode != 0


@pytest.mark.parametrize("zone", ["eu-west-1a", ""])
def test_the_manifests_fit_together(tmp_path, zone):
    (tmp_path / "etc/dynacache/secret").mkdir(parents=True)
    (tmp_path / "etc/dynacache/secret/secret").write_text("hidden")
    config = config_of(pod_arguments("dynacache-0", "default", zone, tmp_path))
    objects = manifests()
    spec = objects["StatefulSet", "dynacache"]["spec"]
    assert objects["Service", spec["serviceName"]]["spec"]["clusterIP"] == "None"
    assert config.cluster.seeds == (f"{spec['serviceName']}.default.svc:7400",)
    assert (config.cluster.founders, config.network.zone) == (spec["replicas"], zone)
    ports = {config.network.port, config.resp.port, config.http.port}
    assert {each["containerPort"] for each in container()["ports"]} == ports
    assert {each["port"] for each in objects["Service", "dynacache"]["spec"]["ports"]} == ports
    assert config.network.host == "::"
    mounts = [Path(f"{tmp_path}{each['mountPath']}") for each in container()["volumeMounts"]]
    for path in (config.persistence.data_dir, config.network.secret_file, config.tls.cert, config.tls.key):
        assert Path(path).parent in mounts


@pytest.mark.slow
def test_the_systemd_unit_is_valid(tmp_path, missing):
    analyze = shutil.which("systemd-analyze") or missing("systemd", "systemd-analyze is not installed")
    text = (FOLDER / "dynacache.service").read_text()
    (tmp_path / "dynacache.service").write_text(text.replace("/opt/dynacache/bin", str(SCRIPTS)))
    result = run(analyze, "verify", tmp_path / "dynacache.service")
    assert (result.returncode, "dynacache.service" in result.stdout + result.stderr) == (0, False), result


@pytest.mark.slow
def test_the_systemd_unit_is_hardened(missing):
    analyze = shutil.which("systemd-analyze") or missing("systemd", "systemd-analyze is not installed")
    result = run(analyze, "security", "--offline=true", "--threshold=25", FOLDER / "dynacache.service")
    assert result.returncode == 0, result


def test_the_recipes_wait_longer_for_a_stop_than_the_supervisor_does():
    limit_s = _stop_limit_s(Config(persistence=PersistenceConfig("data")))
    for name, option in [
        ("dynacache.service", "TimeoutStopSec="),
        ("compose.yaml", "stop_grace_period: "),
        ("kubernetes.yaml", "terminationGracePeriodSeconds: "),
    ]:
        assert int(re.search(rf"{option}(\d+)", (FOLDER / name).read_text())[1]) > limit_s, name


def test_the_guides_certificate_has_the_usual_names_of_the_service():
    names = re.search(r"dynacache tls init '(.*)'", guide_text())[1].split(",")
    assert {f"dynacache{end}" for end in ("", ".default", ".default.svc", ".default.svc.cluster.local")} <= set(names)


def test_the_guides_commands_name_their_files_and_check_before_an_update():
    guide = guide_text() + (FOLDER / "compose.yaml").read_text()
    assert guide.count("docker compose ") == guide.count("docker compose -f docs/deploy/compose.yaml ")
    assert [name for name in re.findall(r"(?:docs|\.ci)/[\w./-]+", guide) if not (ROOT / name).exists()] == []
    assert re.search(r"kubectl rollout status .* &&\n! kubectl .* cluster status .* &&\nhelm upgrade", guide)


def test_the_units_configuration_loads():
    command = re.search(r"ExecStart=\S+ (.*)", (FOLDER / "dynacache.service").read_text())[1]
    config = config_of(shlex.split(command.replace("/etc/dynacache", shlex.quote(str(FOLDER)))))
    assert [each.cluster.founders for each in divide(config, 0)] == [12] * 4


@pytest.mark.slow
def test_the_compose_file_is_valid(missing):
    compose = shutil.which("docker-compose") or missing("compose", "docker-compose is not installed")
    result = run(compose, "--file", FOLDER / "compose.yaml", "config", "--format", "json")
    assert result.returncode == 0, result
    services = json.loads(result.stdout)["services"]
    for name, service in services.items():
        config = config_of([*service["command"], "--secret=hidden"], service["environment"])
        assert (config.network.advertise_host, config.cluster.founders) == (name, len(services))
        assert config.cluster.seeds == (f"{service['networks']['default']['aliases'][0]}:7400",)


def test_the_dockerfile_copies_what_the_build_needs():
    lines = re.findall(r"^COPY (?!--from)(.*) \S+$", (FOLDER / "Dockerfile").read_text(), re.MULTILINE)
    copied = " ".join(lines).split()
    assert all((ROOT / name).exists() for name in copied)
    assert {"pyproject.toml", "hatch_build.py", "README.md", "LICENSE", "dynacache", "sim"} <= set(copied)
