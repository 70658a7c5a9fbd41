"""`etcdctl console`, and the changes of a site in the console. Needs root and Chromium. PICTURES names a folder for screenshots."""

import contextlib
import http.client
import json
import os
import re
import shutil
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from unittest import mock
from urllib.parse import urlsplit

import pytest
from console.browser import Browser
from console.certificate import start_browser
from console.pages import check_all_pages, check_diff, check_page, go, open_change, wait_progress
from fixture import ports
from fixture.namespaces import enter_private_network
from fixture.processes import TIMEOUT, kill_tree, run
from fixture.sites import FAILED, SiteFleet

MARKUP = '<img src=x onerror="window.hacked=1"><b>bold</b>'
CHECK = "while test -e /run/hold; do sleep 0.1; done; ! grep -q bad /srv/shop"
AS_NOBODY = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]


class Console:
    """A running `etcdctl console` of the user of a checkout."""

    def __init__(self, site, *options):
        environment = {"PATH": os.environ["PATH"], "HOME": str(site.home)}
        self.process = site.processes.start(
            "console", site.etcdctl, "console", *options, cwd=site.path, env=environment, stdout=subprocess.PIPE, text=True,
        )
        with self.process.stdout:
            self.url = self.process.stdout.readline().strip()
        assert self.url.startswith("http://127.0.0.1:"), site.processes.read_log("console")
        self.port = urlsplit(self.url).port
        self.prefix = urlsplit(self.url).path.removesuffix("/mod/dashboard/")

    def request(self, method, path, body=None, prefix=None, **headers):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT)) as connection:
            connection.request(method, (self.prefix if prefix is None else prefix) + path, body, headers)
            response = connection.getresponse()
            assert response.getheader("Set-Cookie") is None
            assert response.getheader("Referrer-Policy") == "no-referrer"
            return response.status, response.read().decode()


@pytest.fixture(scope="module", autouse=True)
def network():
    """A network with its own ports: Chromium cancels its requests when another test adds an interface."""
    with enter_private_network(), mock.patch.object(ports, "PORTS", ports.generate_ports()):
        yield


@pytest.fixture(scope="module")
def site(programs, shared_processes):
    site = SiteFleet(programs, shared_processes, size=3)
    site.start_site(["w1", "w2"])
    site.write_service("shop", {"/srv/shop": "first"}, restart="shop", check=CHECK)
    site.write_groups({"web": {"hosts": ["w1", "w2"], "services": ["shop"]}})
    site.ctl("apply", ".", "-m", "Open the shop")
    site.ctl("set", "/greeting", "hello")
    return site


@pytest.fixture(scope="module")
def console(site):
    return Console(site)


@pytest.fixture(scope="module")
def page():
    with contextlib.closing(Browser("chromium")) as page:
        page.resize(1280, 800)
        yield page
        assert not page.problems()


def take_picture(page, name):
    if folder := os.environ.get("PICTURES"):
        page.screenshot(f"{folder}/{name}.png")


def test_a_new_profile_shows_an_undone_and_a_running_change(site, console, page):
    site.write("services/shop/files/srv/shop", "bad")
    site.ctl("apply", ".", "-m", MARKUP, "--first", "w2", status=FAILED)
    undo, failed = site.read_json("history", "shop")["changes"][:2]

    page.open(console.url)
    page.wait_text("#mode", "admin.production (certificate, role root), Read-only")
    page.click("[data-column=Applied] a")
    page.wait_text(".change .message", "Open the shop")

    page.click("#to-changes")
    row = f"[data-change='{failed['id']}']"
    time = failed["time"].replace("T", " ")
    for text in "admin.production", time, MARKUP, f"failed; undone by change {undo['id']}", "w2 shop: rejected", "1 rejected, 1 not changed":
        page.wait_text(row, text)
    assert page.evaluate("!window.hacked && !document.querySelector('[data-change] :is(img, b)')")

    hold = site.hosts["w2"].root / "run/hold"
    hold.touch()
    site.write("services/shop/files/srv/shop", "second")
    with ThreadPoolExecutor() as pool:
        applying = pool.submit(site.ctl, "apply", ".", "-m", "Second release", "--first", "w1")
        try:
            for text in "Second release", "in progress", "applied on 1 of 2 hosts", "w2 shop: changing":
                page.wait_text("[data-change]", text)
            take_picture(page, "changes")

            page.click("[data-change] a")
            wait_progress(page, "in progress", 1, 2, w1="applied", w2="check, for ")
            check_page(page, "site-running-change")
            go(page, "changes")
        finally:
            hold.unlink()
        applying.result()
    for text in "succeeded", "applied on 2 of 2 hosts":
        page.wait_text("[data-change]", text)

    page.resize(360, 740)
    take_picture(page, "changes-phone")
    assert page.evaluate("document.documentElement.scrollWidth") == 360
    page.resize(1280, 800)


def test_a_reader_sees_the_progress_and_gains_no_rights(site, page):
    console = Console(site.add_client("reader", "production.plan"))
    page.open(f"{console.url}#changes")
    page.wait_text("#mode", "reader")
    page.wait_text("[data-change]:last-child", "applied on 2 of 2 hosts")
    page.click("[data-change]:last-child a")
    wait_progress(page, "succeeded", 2, 2, w1="applied")
    assert console.request("GET", "/v2/keys/greeting")[0] == 401

    console.process.send_signal(signal.SIGINT)
    assert console.process.wait(TIMEOUT) == 0


def test_a_secured_member_shows_a_failed_change_without_its_secret(site, tmp_path):
    site.write_service("vault", {"/srv/vault.j2": "token {{ token }}"}, secrets=["token"], check="cat /srv/vault; exit 1")
    groups = {"web": {"hosts": ["w1", "w2"], "services": ["shop"]}}
    site.write_groups(groups | {"safe": {"hosts": ["w1", "w2"], "services": ["vault"]}})
    site.ctl("apply", ".", "-m", "Add the vault", "--first", "w1", secrets={"token": "open-sesame"}, status=FAILED)
    site.write_groups(groups)
    shutil.rmtree(site.path / "services/vault")
    changes = site.read_json("history", "/sites")["changes"]
    undo, failed = changes[:2]

    url = f"https://127.0.0.1:{site.member.port}/mod/dashboard/"
    with contextlib.closing(start_browser(site.fleet.add_client("alice", "root", "--browser"), tmp_path, url)) as page:
        page.open(url)
        page.wait_text("#mode", "alice (certificate, role root), Read-only")
        open_change(page, failed["id"])
        wait_progress(page, f"failed; undone by change {undo['id']}", 0, 2, w1="check: exit 1")
        page.click(".change .findings summary")
        page.wait_text(".change .log", "token ***")
        check_page(page, "site-failed-change")

        for change in changes:
            open_change(page, change["id"])
            assert "sesame" not in page.evaluate("document.body.textContent")
            check_page(page, f"site-change-{change['id']}")
        open_change(page, next(change["id"] for change in changes if change.get("message") == "Second release"))
        check_diff(page, "shop/files/srv/shop", "first", "second")

        check_all_pages(page, "site", is_healthy=True)
        assert not page.problems()


def test_the_other_views_work_and_follow_writes(site, console, page):
    for fragment, text in ("hosts?host=w1", "w2"), ("rollouts", "applied on 2 of 2 hosts"):
        page.open(f"{console.url}#{fragment}")
        page.wait_text("#hosts-table", text)

    for fragment, rows, write in ("/", "#rows", ["set"]), ("v3/keys", "#v3-rows", ["v3", "put"]):
        page.open(f"{console.url}#{fragment}")
        for value in "early", "late":
            site.ctl(*write, "/live", value)
            page.wait_text(rows, value)

    lease = re.search(r"lease 0*(\w+)", site.ctl("v3", "lease", "grant", "600"))[1]
    page.open(f"{console.url}#v3/leases")
    page.wait_text("#v3-rows", lease)
    assert not [text for _, text in page.messages if "403 (" in text]


def test_a_lock_and_a_failed_backup_of_an_enrolled_host_are_shown(site, console, page):
    host = site.hosts["w1"]
    site.ctl("role", "grant", "production.host", "--path", "/locks/*", "--readwrite")
    holder = site.processes.start("lock", *host.enter, "etcdctl", "lock", "/locks/nightly", "--", "sleep", "infinity")
    try:
        page.open(f"{console.url}#locks")
        page.wait_text("#hosts-table .group", "/locks/nightly held by w1")
        check_page(page, "site-lock")
    finally:
        kill_tree(holder)

    def report_backup(result):
        host.run("sh", "-ec", f"mkdir -p /run/backup; echo {result} >/run/backup/.last-result; touch /run/backup/.last-success")
        host.run("env", "ETCDCTL_BACKUP_STATE=/run/backup", "etcdctl", "host", "report")

    problem = "w1: backup etcd-backup: failed"
    report_backup("exit-code")
    page.wait_text("#problems", problem)
    page.click("#problems a")
    page.wait_text(".findings", "journalctl -u etcd-backup")
    assert problem in site.attempt("doctor").stdout
    check_page(page, "site-failed-backup")

    # The reports of hosts need the role root.
    reader = Console(site.add_client("onlooker", "production.plan"))
    status, body = reader.request("GET", "/mod/dashboard/problems")
    assert status == 200 and "backup" not in body

    report_backup("success")
    page.wait('!document.body.innerText.includes("etcd-backup")')


def test_older_changes_are_on_the_next_page(site, console, page):
    site.ctl("history", "--track", "/counter")
    for number in range(20):
        site.ctl("set", "/counter/value", str(number))

    page.open(f"{console.url}#changes")
    page.wait_text("#hosts-count", "20 changes")
    assert "Open the shop" not in page.text("#hosts-table")
    page.click("[rel=next]")
    page.wait_text("#hosts-table", "Open the shop")


@pytest.mark.parametrize("path", ["/mod/dashboard/", "/v2/keys/greeting"])
def test_a_request_needs_the_token_the_host_and_the_origin(console, path):
    assert console.request("GET", path)[0] == 200
    for wrong in (
        {"prefix": ""},
        {"prefix": "/" + "0" * 32},
        {"prefix": console.prefix[:-1]},
        {"prefix": console.prefix + "0"},
        {"Host": f"example.com:{console.port}"},
        {"Host": "127.0.0.1:1"},
        {"Origin": "http://127.0.0.1:1"},
        {"Origin": "null"},
    ):
        status, body = console.request("GET", path, **wrong)
        assert status == 403 and console.prefix[1:] not in body, wrong


def test_another_user_is_refused_even_with_the_token(console):
    assert "<title>" in run("curl", "-s", console.url)
    assert "only the user who has started it" in run(*AS_NOBODY, "curl", "-s", console.url)


def test_only_the_reads_of_the_page_pass(site, console):
    for line in (
        "PUT /v2/keys/greeting?value=changed", "DELETE /v2/keys/greeting", "POST /v2/keys/", "POST /v2/txn",
        "POST /v2/history/undo", "POST /v3/kv/put", "POST /v3/kv/txn", "POST /v3/kv/range/../put", "OPTIONS /v2/keys/",
        "GET /v2/snapshot", "GET /v2/auth/users", "GET /v2/hosts", "GET /v2/keys/../snapshot",
        "GET /v2/keys/%2e%2E%2fsnapshot", "GET /mod/dashboard/../../v2/snapshot",
    ):
        status, body = console.request(*line.split())
        assert status == 403 and "read-only" in body, line
    assert site.ctl("get", "/greeting") == "hello\n"


def test_a_login_with_a_password_reads_both_keyspaces_and_offers_no_edit(site, page):
    site.ctl("user", "add", "bob:a-long-password")
    site.ctl("user", "grant", "bob", "--roles", "root")
    files = site.fleet.add_client("laptop", "production.plan")
    certificate = [f"--{kind}-file={files}/etcd.{kind}" for kind in ("ca", "cert", "key")]
    console = Console(site, *certificate, "--username", "bob:a-long-password")

    assert console.request("GET", "/v2/keys/greeting")[0] == 200
    assert console.request("POST", "/v3/kv/range", '{"key": "YQ=="}')[0] == 200
    page.open(f"{console.url}#/")
    page.wait_text("#mode", "bob, Read-only")


def test_without_a_login_the_command_says_how_to_get_one(site):
    assert "etcdctl site login" in site.ctl("console", wrapper=["env", "HOME=/missing"], status=1)


def test_the_console_moves_to_another_member(site, console):
    def ask_member():
        return json.loads(console.request("GET", "/mod/dashboard/status")[1])["member"]

    first = ask_member()
    kill_tree(next(member for member in site.fleet.members if member.label == first).process)
    assert ask_member() != first
