"""Managed TLS: the console in Chromium, with the files of `host add --browser`. Needs root and NSS's tools."""

import contextlib
import json
import os

from console.browser import Browser
from fixture.fleet import Fleet
from fixture.processes import TIMEOUT, run

# The click with which a user chooses the certificate.
CHOICE = {"https://127.0.0.1:*,*": {"setting": {"filters": [{}]}}}
PREFERENCES = {"profile": {"content_settings": {"exceptions": {"auto_select_certificate": CHOICE}}}}


def test_the_console_opens_with_the_exported_certificate(programs, processes):
    fleet = Fleet(programs, processes, 1)
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    member.ctl("set", "/greeting", "hello")
    files, home = fleet.add_client("alice", "root", "--browser"), fleet.folder / "home"
    # Chromium's settings import certificates into this database.
    (home / ".pki/nssdb").mkdir(parents=True)
    database = ["-d", f"sql:{home}/.pki/nssdb"]
    run("certutil", *database, "-N", "--empty-password")
    run("certutil", *database, "-A", "-n", "cluster", "-t", "C,,", "-i", files / "etcd.ca")
    run("pk12util", *database, "-i", files / "etcd.p12", "-w", files / "etcd.p12.password")
    environment = {"PATH": os.environ["PATH"], "HOME": str(home)}
    with contextlib.closing(Browser("chromium", PREFERENCES, environment)) as page:
        page.open(f"https://127.0.0.1:{member.port}/")
        page.wait_text("body", "greeting", TIMEOUT)
        assert page.evaluate("location.pathname") == "/mod/dashboard/"
        hosts = page.evaluate("fetch('/v2/hosts').then((response) => response.text())")
        assert [host["name"] for host in json.loads(hosts)["hosts"]] == ["alice"], "it has the role root"
        assert not page.problems()
