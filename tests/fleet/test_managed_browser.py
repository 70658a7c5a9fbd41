"""Managed TLS: the console in Chromium, with the files of `host add --browser`. Needs root and NSS's tools."""

import contextlib
import json

import pytest
from console.certificate import start_browser
from fixture.fleet import Fleet
from fixture.namespaces import enter_private_network
from fixture.processes import TIMEOUT


@pytest.fixture
def fleet(programs, processes):
    """A fleet in a network of its own: Chromium cancels its requests when another test adds an interface."""
    fleet = Fleet(programs, processes, 1)
    with enter_private_network():
        yield fleet


def test_the_console_opens_with_the_exported_certificate(fleet):
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    member.ctl("set", "/greeting", "hello")
    files, home = fleet.add_client("alice", "root", "--browser"), fleet.folder / "home"
    url = f"https://127.0.0.1:{member.port}/"
    with contextlib.closing(start_browser(files, home, url)) as page:
        page.open(url)
        page.wait_text("body", "greeting", TIMEOUT)
        page.wait_text("#mode", "alice (certificate, role root)", TIMEOUT)
        assert page.evaluate("location.pathname") == "/mod/dashboard/"
        hosts = page.evaluate("fetch('/v2/hosts').then((response) => response.text())")
        assert [host["name"] for host in json.loads(hosts)["hosts"]] == ["alice"], "it has the role root"
        assert not page.problems()
