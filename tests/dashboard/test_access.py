"""Only the printed address opens a page, and the token of Prometheus opens only the metrics."""

import pytest
from starlette.applications import Starlette
from starlette.responses import PlainTextResponse
from starlette.routing import Route
from starlette.testclient import TestClient

from tasksprint.dashboard.access import TokenRequired

APP = Starlette(routes=[Route("/{rest:path}", lambda request: PlainTextResponse(f"got {request.path_params['rest']}"))])


def bearer(token):
    return {"Authorization": f"Bearer {token}"}


def test_the_address_opens_every_route_and_sets_no_cookie():
    http = TestClient(guard := TokenRequired(APP))
    assert [http.get(guard.path + each).text for each in ("", "job/7")] == ["got ", "got job/7"]
    assert http.get(guard.path.rstrip("/")).url.path == guard.path
    assert not http.cookies


@pytest.mark.parametrize("route", ["", "state", "page.js", "metrics", "é"])
def test_another_address_opens_nothing(route):
    http = TestClient(guard := TokenRequired(APP))
    for start in ("/", f"{guard.path[:-2]}/", TokenRequired(APP).path):
        for headers in ({}, bearer(""), bearer("wrong")):
            assert http.get(start + route, headers=headers).status_code in (401, 403)


def test_the_token_of_prometheus_opens_only_the_metrics():
    http = TestClient(TokenRequired(APP, b"lasting"))
    assert http.get("/metrics", headers=bearer("lasting")).text == "got metrics"
    assert http.get("/metrics", headers=bearer("lastin")).status_code == 401
    assert {http.get(each, headers=bearer("lasting")).status_code for each in ("/state", "/lasting/state")} == {403}
