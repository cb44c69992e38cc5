"""The Helm chart renders what nodes accept, refuses values that cannot work, and is the source of kubernetes.yaml."""

import base64
import re
import shutil
import subprocess
import sys
from ipaddress import ip_address

import pytest
import yaml
from cryptography import x509

from dynacache.common.wire.credentials import is_token, verifier_of
from dynacache.core.node.admin.release import RELEASE
from dynacache.core.security.grants import TokenRole
from dynacache.server.credential_files import read_token_file
from tests.processes import kube_api
from tests.processes.nodes import ROOT
from tests.processes.recipes import FOLDER, by_kind_and_name, guide_text, manifests

pytestmark = pytest.mark.slow

CHART = "docs/deploy/chart"
GENERATE = (
    f"template dynacache {CHART} --no-hooks --set tokensFile=false,antiAffinity=required,resources.requests.cpu=1"
)
OPERATOR = "serviceMonitor.enabled=true,prometheusRule.enabled=true"
ADDED_AFTER_0_11 = (
    *("nameOverride", "fullnameOverride", "memory", "readiness", "service", "prometheusRule", "podLabels"),
    *("podAnnotations", "serviceAccount", "podSecurityContext", "securityContext", "priorityClassName", "affinity"),
    *("topologySpreadConstraints", "extraEnv"),
)
ADDED_AFTER_0_12 = ("localReads", "service.trafficDistribution")
PLATFORM_VALUES = """
podLabels: {team: web}
podAnnotations: {example.com/scrape: "true"}
podSecurityContext: {runAsUser: 2000}
securityContext: {readOnlyRootFilesystem: false}
priorityClassName: high
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{matchExpressions: [{key: pool, operator: Exists}]}]
topologySpreadConstraints: [{topologyKey: rack, maxSkew: 2, whenUnsatisfiable: DoNotSchedule}]
serviceAccount: {name: cache}
extraEnv: [{name: TZ, value: UTC}]
service: {type: LoadBalancer, annotations: {example.com/internal: "true"}}
"""


@pytest.fixture
def helm(missing):
    program = shutil.which("helm") or missing("helm", "Helm is not installed (conda-forge: kubernetes-helm)")
    return lambda words: subprocess.run(
        [program, *words.split()], cwd=ROOT, capture_output=True, text=True, timeout=120
    )


@pytest.fixture
def helm_with_cluster(helm, tmp_path, monkeypatch):
    """Render as `helm install` does, or with --is-upgrade as `helm upgrade`, in a cluster that has these objects."""
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path / "cache"))
    options = f"--namespace default --dry-run=server --disable-openapi-validation --kubeconfig {tmp_path}/kubeconfig"

    def render(objects, words):
        with kube_api.serving(objects, tmp_path / "kubeconfig"):
            return helm(f"template {words} {options}")

    return render


def rendered(result):
    assert result.returncode == 0, result.stderr
    return by_kind_and_name(result.stdout)


def refusal(result):
    assert result.returncode == 1, result
    return result.stderr


def stateful_set(result):
    (found,) = [each for (kind, _), each in rendered(result).items() if kind == "StatefulSet"]
    return found


def pod_spec(result):
    return stateful_set(result)["spec"]["template"]["spec"]


def container(result):
    (found,) = pod_spec(result)["containers"]
    return found


def parent_chart(folder, *aliases):
    """Write a chart that depends on this one once for each alias."""
    shutil.copytree(ROOT / CHART, folder / "charts/dynacache")
    dependencies = [{"name": "dynacache", "version": RELEASE, "alias": alias} for alias in aliases]
    chart = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies}
    (folder / "Chart.yaml").write_text(yaml.safe_dump(chart))
    return folder


def test_the_chart_passes_lint_and_has_this_release(helm):
    result = helm(f"lint --strict {CHART} --set {OPERATOR}")
    assert result.returncode == 0, result
    chart = yaml.safe_load((ROOT / CHART / "Chart.yaml").read_text())
    values = yaml.safe_load((ROOT / CHART / "values.yaml").read_text())
    assert (chart["version"], chart["appVersion"], values["image"]) == (RELEASE, RELEASE, f"dynacache:{RELEASE}")


def test_the_manifests_are_generated_from_the_chart(helm):
    objects = rendered(helm(GENERATE))
    for each in objects.values():
        del each["metadata"]["namespace"]  # `kubectl apply --namespace` chooses it
    assert objects == manifests(), f"run: helm {GENERATE} | grep -v '^  namespace:' > docs/deploy/kubernetes.yaml"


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
    assert ip_address("127.0.0.1") in names, "for `kubectl port-forward`"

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
        ("memory=110%", "memory"),
        ("extraArgs={--memory=75%}", "set the value `memory`"),
        ("extraArgs={--zone,a}", "got --zone"),
        ("fullnameOverride=My_Cache", "My_Cache"),
        (r"podLabels.app\.kubernetes\.io/name=cache", "podLabels"),
        ("service.type=Headless", "type"),
        ("service.trafficDistribution=PreferZone", "trafficDistribution"),
        ("localReads=yes", "localReads"),
        ("localReads=true,extraArgs={--local-reads}", "got --local-reads"),
    ]:
        assert named in refusal(helm(f"template dynacache {CHART} --set {values}")), values


def test_a_new_release_fits_two_cores_and_4_gib(helm_with_cluster):
    result = helm_with_cluster([], f"dynacache {CHART}")
    assert stateful_set(result)["spec"]["replicas"] == 3
    assert container(result)["resources"] == {"requests": {"cpu": "250m"}, "limits": {"memory": "768Mi"}}


def test_only_the_user_lowers_the_memory_of_a_release(helm, helm_with_cluster):
    def limit(result):
        return container(result)["resources"]["limits"]["memory"]

    installed = stateful_set(helm(f"template dynacache {CHART} --set resources.limits.memory=3Gi"))
    orphan = {**installed["spec"]["template"], "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "dynacache-0"}}
    upgrade = f"dynacache {CHART} --is-upgrade"
    assert limit(helm_with_cluster([installed], upgrade)) == "3Gi"
    assert limit(helm_with_cluster([installed], f"dynacache {CHART} --take-ownership")) == "3Gi"
    assert limit(helm_with_cluster([orphan], upgrade)) == "3Gi"
    assert limit(helm_with_cluster([installed], f"{upgrade} --set resources.limits.memory=1Gi")) == "1Gi"
    assert limit(helm(f"template dynacache {CHART}")) == "2Gi", "Argo CD may be upgrading from 0.11.0, which gave that"


def test_only_the_user_lowers_the_cpu_request_of_a_release(helm, helm_with_cluster):
    installed = stateful_set(helm(GENERATE))

    def requests(words):
        upgraded = helm_with_cluster([installed], f"dynacache {CHART} --is-upgrade {words}")
        return container(upgraded)["resources"].get("requests")

    assert requests("") == {"cpu": 1}
    assert requests("--set resources.requests.cpu=500m") == {"cpu": "500m"}
    assert not requests("--set resources.requests.cpu=null")


def test_a_memory_request_alone_does_not_get_the_small_limit(helm_with_cluster):
    """Kubernetes rejects a request above the limit."""
    result = helm_with_cluster([], f"dynacache {CHART} --set resources.requests.memory=1Gi")
    assert container(result)["resources"]["limits"] == {"memory": "2Gi"}


def test_a_reinstall_has_room_for_the_volumes_that_it_finds(helm, helm_with_cluster):
    def limit(secret):
        return container(helm_with_cluster([secret], f"dynacache {CHART}"))["resources"]["limits"]["memory"]

    secret = rendered(helm(f"template dynacache {CHART}"))["Secret", "dynacache"]
    assert limit(secret) == "768Mi"
    secret["metadata"]["annotations"] = {"helm.sh/hook": "pre-install,pre-upgrade"}  # as chart 0.11.0 left it
    assert limit(secret) == "2Gi"
    del secret["metadata"]["annotations"]  # the user's own
    assert limit(secret) == "768Mi"


@pytest.mark.parametrize("added", [ADDED_AFTER_0_12 + ADDED_AFTER_0_11, ADDED_AFTER_0_12], ids=["0.11", "0.12"])
@pytest.mark.parametrize("changes", ["replicas=3", "localReads=true,service.trafficDistribution=PreferClose"])
def test_reusing_the_values_of_an_earlier_chart_gives_the_same_pods(helm, tmp_path, added, changes):
    """With --reuse-values, Helm takes the defaults of the installed chart instead of the new ones."""
    chart = shutil.copytree(ROOT / CHART, tmp_path / "chart")
    values = yaml.safe_load((chart / "values.yaml").read_text())
    for path in added:
        parent, _, name = path.rpartition(".")
        del (values[parent] if parent else values)[name]
    (chart / "values.yaml").write_text(yaml.safe_dump(values))
    options = f"--no-hooks --set {changes}"
    assert rendered(helm(f"template a {chart} {options}")) == rendered(helm(f"template a {CHART} {options}"))


def test_no_rendering_replaces_a_secret(helm, helm_with_cluster):
    secrets = [each for (kind, _), each in rendered(helm(f"template dynacache {CHART}")).items() if kind == "Secret"]
    assert len(secrets) == 4
    for each in secrets:
        assert each["metadata"]["annotations"]["argocd.argoproj.io/hook"] == "Skip"
        assert each["metadata"]["resourceVersion"] == "1", "so that `kubectl apply` cannot update it"
    upgraded = rendered(helm_with_cluster(secrets, f"dynacache {CHART} --is-upgrade"))
    assert [name for kind, name in upgraded if kind == "Secret"] == []


def test_an_upgrade_removes_one_pod_or_all(helm, helm_with_cluster):
    installed = stateful_set(helm(f"template dynacache {CHART} --set replicas=5"))

    def upgrade(replicas):
        return helm_with_cluster([installed], f"dynacache {CHART} --is-upgrade --set replicas={replicas}")

    assert "set 4, run `dynacache cluster remove dynacache-4`" in refusal(upgrade(3))
    assert [stateful_set(upgrade(replicas))["spec"]["replicas"] for replicas in (0, 4, 7)] == [0, 4, 7]


def test_readiness_and_memory_are_values(helm):
    usual = container(helm(f"template dynacache {CHART}"))
    assert usual["readinessProbe"]["httpGet"]["path"] == "/readyz"
    assert "--memory=85%" in usual["args"]
    changed = container(helm(f"template dynacache {CHART} --set readiness.requireMajority=true,memory=75%"))
    assert changed["readinessProbe"]["httpGet"]["path"] == "/readyz?majority=true&excuse_stopped=true"
    assert [word for word in changed["args"] if word.startswith("--memory")] == ["--memory=75%"]


def test_commands_in_a_pod_connect_to_the_name_that_its_peers_verify(helm):
    spec = container(helm(f"template shop {CHART}"))
    names = [each["name"] for each in spec["env"]]
    position = names.index("DYNACACHE_SERVER")
    assert f"--advertise-host={spec['env'][position]['value']}" in spec["args"]
    assert {"POD", "NAMESPACE"} <= set(names[:position]), "Kubernetes expands only earlier variables"


def test_names_follow_the_release_and_the_overrides(helm):
    for words, name in [
        ("my-dynacache", "my-dynacache"),
        ("shop", "shop-dynacache"),
        ("shop --set nameOverride=pages", "shop-pages"),
        ("shop --set nameOverride=pages,fullnameOverride=cache", "cache"),
    ]:
        objects = rendered(helm(f"template {words} {CHART} --namespace web --set {OPERATOR}"))
        assert {each.removeprefix(name) for _, each in objects} == {"", "-nodes", "-ca", "-tls", "-tokens"}
        assert {each["metadata"]["namespace"] for each in objects.values()} == {"web"}
        (relabeling,) = objects["ServiceMonitor", name]["spec"]["endpoints"][0]["relabelings"]
        assert "dynacache" in relabeling["replacement"], "the alerting rules select such jobs"


def test_two_aliases_share_no_name_and_no_selector(helm, tmp_path):
    result = helm(f"template dynacache {parent_chart(tmp_path, 'cache', 'userSessions')}")
    objects = rendered(result)
    assert len(objects) == len(list(yaml.safe_load_all(result.stdout))) == 16
    for name in ("dynacache-cache", "dynacache-usersessions"):
        assert objects["Service", name]["spec"]["selector"] == {"app.kubernetes.io/name": name}


def test_an_upgrade_does_not_rename_a_cache_whose_alias_was_ignored(helm, helm_with_cluster, tmp_path):
    installed = stateful_set(helm(f"template shop {CHART}"))
    upgrade = f"shop {parent_chart(tmp_path / 'shop', 'pages')} --is-upgrade"
    assert "pages.fullnameOverride: set it to shop-dynacache" in refusal(helm_with_cluster([installed], upgrade))
    kept = helm_with_cluster([installed], f"{upgrade} --set pages.fullnameOverride=shop-dynacache")
    assert stateful_set(kept)["spec"] == installed["spec"]


def test_a_platform_teams_values_reach_valid_objects(helm, tmp_path):
    (tmp_path / "values.yaml").write_text(PLATFORM_VALUES)
    given = yaml.safe_load(PLATFORM_VALUES)
    result = helm(f"template dynacache {CHART} --values {tmp_path}/values.yaml")
    label = {"app.kubernetes.io/name": "dynacache"}
    spec = stateful_set(result)["spec"]
    assert spec["selector"] == {"matchLabels": label}
    assert spec["template"]["metadata"] == {"labels": label | {"team": "web"}, "annotations": given["podAnnotations"]}
    pod = pod_spec(result)
    assert (pod["priorityClassName"], pod["serviceAccountName"]) == ("high", "cache")
    assert (pod["securityContext"]["runAsUser"], pod["securityContext"]["runAsNonRoot"]) == (2000, True)
    assert pod["affinity"].pop("podAntiAffinity")
    assert pod["affinity"] == given["affinity"]
    assert pod["topologySpreadConstraints"] == [
        given["topologySpreadConstraints"][0] | {"labelSelector": spec["selector"]}
    ]
    assert container(result)["securityContext"]["readOnlyRootFilesystem"] is False
    assert container(result)["env"][-1:] == given["extraEnv"]
    service = rendered(result)["Service", "dynacache"]
    assert {"type": service["spec"]["type"], "annotations": service["metadata"]["annotations"]} == given["service"]

    (tmp_path / "objects.yaml").write_text(result.stdout)
    validate = [sys.executable, "-m", "kubernetes_validate", "--strict", tmp_path / "objects.yaml"]
    validated = subprocess.run(validate, capture_output=True, text=True, timeout=240)
    assert (validated.returncode, validated.stdout.count("passed for resource")) == (0, 8), validated


def test_the_fixed_user_and_group_can_be_left_out(helm):
    nulls = ",".join(f"podSecurityContext.{name}=null" for name in ("runAsUser", "runAsGroup", "fsGroup"))
    pod = pod_spec(helm(f"template dynacache {CHART} --set {nulls}"))
    assert set(pod["securityContext"]) == {"runAsNonRoot", "fsGroupChangePolicy", "seccompProfile"}
    assert {each["secret"]["defaultMode"] for each in pod["volumes"]} == {0o444}, "no group owns the files"
    assert pod_spec(helm(f"template dynacache {CHART} --set podSecurityContext=null"))["securityContext"] == {}


def test_a_parent_chart_can_leave_out_the_fixed_user_and_group(helm, tmp_path):
    context = dict.fromkeys(("runAsUser", "runAsGroup", "fsGroup"), "")
    parent = parent_chart(tmp_path, "cache")
    (parent / "values.yaml").write_text(yaml.safe_dump({"cache": {"podSecurityContext": context}}))
    pod = pod_spec(helm(f"template shop {parent}"))
    assert set(pod["securityContext"]) == {"runAsNonRoot", "fsGroupChangePolicy", "seccompProfile"}


def test_a_packaged_chart_has_the_shipped_alerting_rules(helm, tmp_path):
    assert helm(f"package {CHART} --destination {tmp_path}").returncode == 0
    (package,) = tmp_path.iterdir()
    assert ("PrometheusRule", "dynacache") not in rendered(helm(f"template dynacache {package}"))
    values = "prometheusRule.enabled=true,prometheusRule.labels.release=monitoring"
    rule = rendered(helm(f"template dynacache {package} --set {values}"))["PrometheusRule", "dynacache"]
    assert rule["metadata"]["labels"]["release"] == "monitoring"
    shipped = yaml.safe_load((ROOT / "docs/monitoring/alerts.yml").read_text())
    assert rule["spec"] == shipped, f"run: cp docs/monitoring/alerts.yml {CHART}/"


def test_the_guides_values_render(helm, tmp_path):
    production, own_secrets = re.findall(r"```yaml\n(.*?)```", guide_text(), re.DOTALL)
    (tmp_path / "values.yaml").write_text(production + own_secrets)
    result = helm(f"template dynacache {CHART} --values {tmp_path}/values.yaml")
    assert container(result)["resources"] == yaml.safe_load(production)["resources"]
    assert [name for kind, name in rendered(result) if kind == "Secret"] == []


def test_the_values_for_zones_change_only_a_flag_and_the_service_for_clients(helm, tmp_path):
    values, application = re.findall(r"```yaml\n(.*?)```", (FOLDER / "zones.md").read_text(), re.DOTALL)
    (tmp_path / "values.yaml").write_text(values)
    result = helm(f"template dynacache {CHART} --no-hooks --values {tmp_path}/values.yaml")
    objects = rendered(result)
    (spec,) = objects["StatefulSet", "dynacache"]["spec"]["template"]["spec"]["containers"]
    spec["args"].remove("--local-reads")
    assert objects["Service", "dynacache"]["spec"].pop("trafficDistribution") == "PreferClose"
    assert objects == rendered(helm(f"template dynacache {CHART} --no-hooks"))

    (own_zone,) = [each["valueFrom"] for each in spec["env"] if each["name"] == "ZONE"]
    assert yaml.safe_load(application)["env"] == [{"name": "DYNACACHE_ZONE", "valueFrom": own_zone}]

    (tmp_path / "objects.yaml").write_text(result.stdout)
    validate = [sys.executable, "-m", "kubernetes_validate", "--strict", tmp_path / "objects.yaml"]
    validated = subprocess.run(validate, capture_output=True, text=True, timeout=240)
    assert (validated.returncode, validated.stdout.count("passed for resource")) == (0, 4), validated
