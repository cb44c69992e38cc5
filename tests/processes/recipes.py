"""The files in docs/deploy, as the tests read them."""

import re

import yaml

from tests.processes.nodes import ROOT

FOLDER = ROOT / "docs/deploy"


def guide_text():
    """The deployment guide."""
    return (FOLDER / "index.md").read_text()


def balancer_config(workers, ca=None):
    """haproxy.cfg for other workers, each as its name, host, index and whether it is in another zone.

    Without `ca`, it checks them without TLS.
    """
    text = re.sub(r"(?m)^ +(server |user |group |#).*\n", "", (FOLDER / "haproxy.cfg").read_text())
    text = re.sub(r" check-ssl ca-file \S+", f" check-ssl ca-file {ca}" if ca else "", text)
    in_zone, heading, native = text.partition("listen native\n")
    for name, host, index, is_remote in workers:
        line = f"    server {name} {host}:+{index}"
        in_zone += f"{line} port {8080 + index}{' backup' if is_remote else ''}\n"
        native += f"{line} track dynacache/{name}\n"
    return in_zone + heading + native


def by_kind_and_name(text):
    return {(each["kind"], each["metadata"]["name"]): each for each in yaml.safe_load_all(text)}


def manifests():
    """The objects of kubernetes.yaml."""
    return by_kind_and_name((FOLDER / "kubernetes.yaml").read_text())


def container():
    """The container of the StatefulSet."""
    (found,) = manifests()["StatefulSet", "dynacache"]["spec"]["template"]["spec"]["containers"]
    return found


def pod_arguments(pod, namespace, zone, root):
    """The container's arguments as the kubelet expands them, with its paths below `root`."""
    fields = {
        "metadata.name": pod,
        "metadata.namespace": namespace,
        "metadata.labels['topology.kubernetes.io/zone']": zone,
    }
    spec = container()
    values = {
        each["name"]: each.get("value") or fields[each["valueFrom"]["fieldRef"]["fieldPath"]] for each in spec["env"]
    }
    return [
        re.sub(r"\$\((\w+)\)", lambda found: values[found[1]], word).replace("=/", f"={root}/") for word in spec["args"]
    ]
