"""Derives the configuration of each worker from that of the machine."""

from itertools import combinations
from pathlib import Path

import attrs

from dynacache.common.parsing import format_address
from dynacache.config import Config
from dynacache.config.resp import RespConfig
from dynacache.core.storage.memory.governor import first_limit
from dynacache.errors import InvalidOption
from dynacache.server.listener import bind


def divide(config: Config, supervisor_bytes: int) -> list[Config]:
    """Return one configuration for each worker. Raises InvalidOption."""
    count = config.cluster.workers or 1
    network = config.network
    cluster = config.cluster
    _check_ports(config, count)
    memory = attrs.evolve(config.memory, limit_bytes=_memory_share(config, count, supervisor_bytes))
    ports = [network.port + index for index in range(count)] if network.port else _free_ports(network.host, count)
    host = network.advertise_host or network.host
    name = network.name or f"{host}:{ports[0]}"
    # Workers that can only join learn nothing from each other.
    siblings = tuple(format_address(host, port) for port in ports) if cluster.founders else ()
    cluster = attrs.evolve(
        cluster,
        machine=cluster.machine or network.name or host,
        founders=cluster.founders and cluster.founders * count,
        seeds=(*cluster.seeds, *siblings),
    )
    data_dir = config.persistence.data_dir
    return [
        attrs.evolve(
            config,
            cluster=cluster,
            memory=memory,
            network=attrs.evolve(network, name=f"{name}-w{index}", port=port),
            http=attrs.evolve(config.http, port=config.http.port and config.http.port + index),
            resp=_resp_of_worker(config.resp, index),
            persistence=attrs.evolve(config.persistence, data_dir=data_dir and str(Path(data_dir, f"w{index}"))),
        )
        for index, port in enumerate(ports)
    ]


def _resp_of_worker(resp: RespConfig, index: int) -> RespConfig:
    return attrs.evolve(
        resp,
        port=resp.port and resp.port + index,
        cluster_port=resp.cluster_port and resp.cluster_port + index,
        cluster_advertise_port=resp.cluster_advertise_port and resp.cluster_advertise_port + index,
    )


def _memory_share(config: Config, count: int, supervisor_bytes: int) -> int:
    limit_bytes = config.memory.limit_bytes
    if not limit_bytes:
        return 0
    share_bytes = max((limit_bytes - supervisor_bytes) // count, 1)
    try:
        first_limit(attrs.evolve(config.memory, limit_bytes=share_bytes), supervisor_bytes)
    except InvalidOption:
        raise InvalidOption(
            f"--memory: {limit_bytes >> 20} MiB is too little for {count} workers and their supervisor, which use"
            f" {supervisor_bytes >> 20} MiB each without any data; raise it, or run fewer workers"
        ) from None
    return share_bytes


def _check_ports(config: Config, count: int) -> None:
    given = {"--port": config.network.port, "--http-port": config.http.port, "--resp-port": config.resp.port}
    given["--resp-cluster-port"] = config.resp.cluster_port
    firsts = {flag: port for flag, port in given.items() if port}
    for flag, port in (*firsts.items(), ("resp.cluster_advertise_port", config.resp.cluster_advertise_port)):
        if port + count > 65_536:
            raise InvalidOption(f"{flag}: got {port}, expected at most {65_536 - count} for {count} workers")
    for (flag, port), (other_flag, other) in combinations(firsts.items(), 2):
        if abs(port - other) < count:
            raise InvalidOption(
                f"{flag} {port} and {other_flag} {other} overlap: {count} workers use {count} ports from each"
            )


def _free_ports(host: str, count: int) -> list[int]:
    """Choose ports here, because workers need each other's, and keep theirs when they are restarted."""
    bound = [bind(host, 0) for _ in range(count)]
    ports = [listener.address[1] for listener, _ in bound]
    for listener, gossip in bound:
        listener.close()
        gossip.close()
    return ports
