"""The Helm chart renders what nodes accept, refuses values that cannot work, and is the source of kubernetes.yaml."""

import base64
import shutil
import subprocess
from ipaddress import ip_address

import pytest
import yaml
from cryptography import x509

from dynacache.node.admin.release import RELEASE
from dynacache.security.grants import TokenRole
from dynacache.server.credential_files import read_token_file
from dynacache.wire.credentials import is_token, verifier_of
from tests.processes.nodes import ROOT
from tests.processes.recipes import by_kind_and_name, manifests

pytestmark = pytest.mark.slow

CHART = "docs/deploy/chart"
GENERATE = f"template dynacache {CHART} --no-hooks --set tokensFile=false,antiAffinity=required"


@pytest.fixture
def helm(missing):
    program = shutil.which("helm") or missing("helm", "Helm is not installed (conda-forge: kubernetes-helm)")
    return lambda words: subprocess.run(
        [program, *words.split()], cwd=ROOT, capture_output=True, text=True, timeout=120
    )


def rendered(result):
    assert result.returncode == 0, result.stderr
    return by_kind_and_name(result.stdout)


def test_the_chart_passes_lint_and_has_this_release(helm):
    result = helm(f"lint --strict {CHART} --set serviceMonitor.enabled=true")
    assert result.returncode == 0, result
    chart = yaml.safe_load((ROOT / CHART / "Chart.yaml").read_text())
    values = yaml.safe_load((ROOT / CHART / "values.yaml").read_text())
    assert (chart["version"], chart["appVersion"], values["image"]) == (RELEASE, RELEASE, f"dynacache:{RELEASE}")


def test_the_manifests_are_generated_from_the_chart(helm):
    assert rendered(helm(GENERATE)) == manifests(), f"run: helm {GENERATE} > docs/deploy/kubernetes.yaml"


def test_the_manifests_keep_the_fields_that_an_existing_stateful_set_cannot_change():
    spec = manifests()["StatefulSet", "dynacache"]["spec"]
    assert (spec["serviceName"], spec["podManagementPolicy"]) == ("dynacache-nodes", "Parallel")
    assert spec["selector"] == {"matchLabels": {"app.kubernetes.io/name": "dynacache"}}
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "8Gi"}}}
    assert spec["volumeClaimTemplates"] == [{"metadata": {"name": "data"}, "spec": claim}]
    assert [each["secret"]["secretName"] for each in spec["template"]["spec"]["volumes"]] == [
        "dynacache",
        "dynacache-tls",
    ]


def test_the_generated_credentials_fit_the_nodes_and_the_service_monitor(helm, tmp_path):
    objects = rendered(helm(f"template shop {CHART} --namespace web --set serviceMonitor.enabled=true"))
    tokens = objects["Secret", "shop-dynacache-tokens"]["stringData"]
    (tmp_path / "tokens.toml").write_text(tokens.pop("tokens.toml"))
    grants = {each.name: each for each in read_token_file(tmp_path / "tokens.toml")}
    assert all(map(is_token, tokens.values()))
    assert {name: each.verifier for name, each in grants.items()} == {
        name: verifier_of(token) for name, token in tokens.items()
    }
    assert (grants["application"].role, grants["application"].is_unlimited) == (TokenRole.WRITE, True)
    assert (grants["prometheus"].role, grants["prometheus"].covers(b"key")) == (TokenRole.READ, False)

    files = objects["Secret", "shop-dynacache-tls"]["data"]
    certificate = x509.load_pem_x509_certificate(base64.b64decode(files["tls.crt"]))
    certificate.verify_directly_issued_by(x509.load_pem_x509_certificate(base64.b64decode(files["ca.crt"])))
    names = {each.value for each in certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value}
    assert {"shop-dynacache", "shop-dynacache.web.svc", "*.shop-dynacache-nodes.web.svc"} <= names
    assert ip_address("127.0.0.1") in names, "for commands in `kubectl exec`"

    monitor = objects["ServiceMonitor", "shop-dynacache"]["spec"]
    (endpoint,) = monitor["endpoints"]
    assert endpoint["tlsConfig"]["serverName"] in names
    assert endpoint["authorization"]["credentials"] == {"name": "shop-dynacache-tokens", "key": "prometheus"}
    assert monitor["selector"]["matchLabels"] == objects["Service", "shop-dynacache-nodes"]["metadata"]["labels"]


def test_a_cache_without_volumes_mounts_only_the_secrets_that_are_named(helm):
    values = "persistence.enabled=false,existingSecrets.cluster=a,existingSecrets.tls=b,existingSecrets.tokens=c"
    objects = rendered(helm(f"template dynacache {CHART} --set {values}"))
    assert [name for kind, name in objects if kind == "Secret"] == []
    spec = objects["StatefulSet", "dynacache"]["spec"]
    assert "volumeClaimTemplates" not in spec
    pod = spec["template"]["spec"]
    assert [each["secret"]["secretName"] for each in pod["volumes"]] == ["a", "b", "c"]
    (container,) = pod["containers"]
    assert [each["name"] for each in container["volumeMounts"]] == [each["name"] for each in pod["volumes"]]
    flags = {word.partition("=")[0] for word in container["args"]}
    assert ("--tokens-file" in flags, "--data-dir" in flags) == (True, False)


def test_values_that_cannot_work_are_refused_by_name(helm):
    for values, named in [
        ("replicaCount=5", "replicaCount"),
        ("replicas=1", "replicas"),
        ("persistence.enabled=no", "enabled"),
        ("resources.limits.memory=2GB", "memory"),
        ("persistence.enabled=false,tokensFile=false", "tokensFile"),
    ]:
        result = helm(f"template dynacache {CHART} --set {values}")
        assert (result.returncode, named in result.stderr) == (1, True), result
