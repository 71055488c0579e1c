"""URLs and settings in the forms that client libraries take."""

from __future__ import annotations

import ssl
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from hashslot.server import Server

if TYPE_CHECKING:
    import redis


class Endpoint(NamedTuple):
    """The servers to which a client of a set connects."""

    server: Server
    """The master, or any node of a cluster."""
    sentinels: Sequence[Server] = ()
    service_name: str = ""
    is_cluster: bool = False


def sentinel_url(endpoint: Endpoint) -> str:
    """Return the URL of Sentinels for Celery and Kombu. Its password is the master's."""
    login = endpoint.server.access.application.in_url
    return ";".join(f"sentinel://{login}{node.netloc}" for node in endpoint.sentinels)


def sentinel_client(endpoint: Endpoint, options: dict[str, Any]) -> redis.sentinel.Sentinel:
    """Return a client of redis-py for the Sentinels. ``options`` are its arguments for connections to the master."""
    from redis.sentinel import Sentinel

    hosts = [(node.host, node.port) for node in endpoint.sentinels]
    timeouts = {name: value for name, value in options.items() if name.startswith("socket_")}  # As in redis-py.
    of_sentinels = {**endpoint.sentinels[0].access.client_options, **(options.get("sentinel_kwargs") or timeouts)}
    return Sentinel(hosts, **{**endpoint.server.access.client_options, **options, "sentinel_kwargs": of_sentinels})


def _refuse_a_cluster(endpoint: Endpoint, client: str) -> None:
    if endpoint.is_cluster:
        raise ValueError(
            f"{client} cannot use a cluster, because it follows no redirections and mixes slots in one request. "
            "Use hashslot.Shard (the fixture hashslot_shard), or a library from docs/how-to/use-from-an-application.md"
        )


def _celery_url(endpoint: Endpoint) -> str:
    _refuse_a_cluster(endpoint, "Celery")
    server = endpoint.server
    if endpoint.sentinels:
        return sentinel_url(endpoint)
    if server.prefers_unix_socket:
        return "redis+socket" + server.url.removeprefix("unix")
    return f"{server.url}&ssl_cert_reqs=required" if server.access.certificates else server.url


def _celery_settings(endpoint: Endpoint) -> dict[str, Any]:
    url = _celery_url(endpoint)
    settings: dict[str, Any] = {"broker_url": url, "result_backend": url}
    if endpoint.sentinels:
        access = endpoint.sentinels[0].access
        options = {"master_name": endpoint.service_name, "sentinel_kwargs": access.client_options}
        settings |= {"broker_transport_options": options, "result_backend_transport_options": options}
        if access.certificates:
            tls = {**access.tls_options, "ssl_cert_reqs": ssl.CERT_REQUIRED}
            settings |= {"broker_use_ssl": tls, "redis_backend_use_ssl": tls}
    return settings


def _django_settings(endpoint: Endpoint) -> dict[str, Any]:
    _refuse_a_cluster(endpoint, "Django's RedisCache")
    return {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": endpoint.server.url}


def _ioredis_settings(endpoint: Endpoint) -> dict[str, Any]:
    server = endpoint.server
    settings = server.access.application.options
    if server.prefers_unix_socket:
        return {**settings, "path": str(server.unix_socket)}
    if server.access.certificates:
        with open(server.access.certificates.ca) as authority:
            settings["tls"] = {"ca": authority.read()}
    if not endpoint.sentinels:
        return {**settings, "host": server.host, "port": server.port}
    if "tls" in settings:
        settings |= {"sentinelTLS": settings["tls"], "enableTLSForSentinelMode": True}
    if username := endpoint.sentinels[0].access.application.username:
        settings["sentinelUsername"] = username
    if endpoint.sentinels[0].password:
        settings["sentinelPassword"] = endpoint.sentinels[0].password
    sentinels = [{"host": node.host, "port": node.port} for node in endpoint.sentinels]
    return {**settings, "name": endpoint.service_name, "sentinels": sentinels}


URLS: Final[dict[str, Callable[[Endpoint], str]]] = {
    "redis-py": lambda endpoint: endpoint.server.url,
    "django": lambda endpoint: endpoint.server.url,
    "ioredis": lambda endpoint: endpoint.server.plain_url,
    "celery": _celery_url,
}
SETTINGS: Final[dict[str, Callable[[Endpoint], dict[str, Any]]]] = {
    "redis-py": lambda endpoint: endpoint.server.client_options,
    "django": _django_settings,
    "ioredis": _ioredis_settings,
    "celery": _celery_settings,
}
