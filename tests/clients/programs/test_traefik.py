"""Traefik, which watches its routes on three members."""

import pytest

from clients.programs.harness import Store, eventually, free_address, http, ok


@pytest.mark.timeout(600, func_only=True)
def test_traefik(sandbox):
    store, address = Store(sandbox, 3), free_address()
    # Traefik's own answer to a ping stands in for a service.
    store.put("traefik/http/routers/first/service", "ping@internal")
    store.put("traefik/http/routers/second/service", "ping@internal")
    sandbox.start(
        "traefik",
        "traefik",
        f"--providers.etcd.endpoints={','.join(store.addresses)}",
        f"--entrypoints.web.address={address}",
        "--ping.manualrouting=true",
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
    )

    def routes(name: str, what: str) -> None:
        eventually(f"/{name} has no route", lambda: http(f"http://{address}/{name}")[0] == 404)
        store.put(f"traefik/http/routers/{name}/rule", f"Path(`/{name}`)")
        eventually(what, lambda: http(f"http://{address}/{name}") == (200, "OK"))
        ok(what)

    routes("first", "a new route answers")
    store.kill_leader()
    routes("second", "a new route answers after the raft leader is killed")
