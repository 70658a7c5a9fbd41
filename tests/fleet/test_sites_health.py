"""A service's `health` behind redirects, and as a mapping. Needs root."""

import contextlib
import socket
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote

import pytest
from fixture.namespaces import enter_private_network
from fixture.processes import run, wait_for
from fixture.sites import FAILED, SiteFleet

# The flags of an announcer's plain path, of that path in a new change, and of a mapping.
RULES = [], ["--follow-redirects"], ["--require-success"]


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.requests.append((self.path, self.headers))
        answer = self.server.answer(self)
        if answer is None:
            return

        is_redirect = isinstance(answer, str)
        self.send_response(302 if is_redirect else answer)
        if is_redirect:
            self.send_header("Location", answer)
        self.end_headers()


@contextlib.contextmanager
def serve(port=0):
    """Run a server whose function `answer` returns a status, the target of a redirect, or None to hang up."""
    with ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
        server.requests = []
        threading.Thread(target=server.serve_forever, args=[0.02]).start()
        try:
            yield server
        finally:
            server.shutdown()


@pytest.fixture
def web():
    with enter_private_network(), serve(80) as server:
        yield server


@pytest.fixture
def probe(programs):
    def run_probe(*flags):
        command = [programs / "etcdctl", "site", "probe", "--port", "80", "--path", "/", *flags]
        return subprocess.run(command, env={"ETCD_HOST_ADDRESS": "127.0.0.1"}, capture_output=True, text=True, check=False)

    return run_probe


@pytest.mark.parametrize(("answers", "statuses"), [
    ([204], [0, 0, 0]),
    ([304], [0, 0, 1]),
    ([404], [1, 1, 1]),
    ([503], [1, 1, 1]),
    (["/a", 200], [0, 0, 0]),
    (["/a", 401], [0, 0, 1]),
    (["/a", 500], [0, 1, 1]),
    (["/100%", 500], [0, 1, 1]),
    (["/a", None], [0, 1, 1]),
    (["/a", "/b", "/c", "/d", "/e", 200], [0, 0, 0]),
    (["/a", "/b", "/c", "/d", "/e", "/f", 200], [0, 1, 1]),
])
def test_each_rule_judges_a_chain_of_responses(web, probe, answers, statuses):
    pages = dict(zip(["/", *answers], answers, strict=False))
    web.answer = lambda request: pages[unquote(request.path)]
    assert [probe(*rule).returncode for rule in RULES] == statuses


@pytest.mark.parametrize("target", ["c", "../c?d=/e#f", "?c", "/c d", "/c%2fd", "//127.0.0.1/c", "HTTP://127.0.0.1:80/c"])
def test_the_requests_are_those_of_curl(web, probe, target):
    web.answer = lambda request: {"/": "/a/b", "/a/b": target}.get(request.path, 200)
    run("curl", "-fsL", "http://127.0.0.1/")
    assert probe("--follow-redirects").returncode == 0

    requests = [(path, headers["Host"]) for path, headers in web.requests]
    assert requests[3:] == requests[:3]


@pytest.mark.parametrize("target", ["https://127.0.0.1/a", "https://127.0.0.1:80/a", "http://127.0.0.1:81/a", "http://localhost/a"])
def test_no_redirect_leaves_the_instance(web, probe, target):
    web.answer = lambda _: f"{target}?token=private"
    with serve(81) as other:
        results = [probe(*rule) for rule in RULES]

    assert [done.returncode for done in results] == [0, 0, 1]
    assert f"to {target};" in results[2].stderr
    assert (len(web.requests), other.requests) == (3, [])


@pytest.mark.parametrize(("target", "headers", "remedy"), [
    ("https://shop.test/login", [], "`headers` such as Host or X-Forwarded-Proto, or another `path`"),
    ("https://shop.test/login", ["host:shop.test"], "`headers` such as X-Forwarded-Proto, or another `path`"),
    ("https://shop.test/login", ["Host:shop.test", "X-Forwarded-Proto:https"], "a `path` that responds with 2xx"),
    ("http://shop.test/login", [], "`headers` such as Host, or another `path`"),
    ("http://login.test/login", ["Host:shop.test"], "a `path` that responds with 2xx"),
])
def test_a_foreign_redirect_advises_only_the_headers_that_can_help(web, probe, target, headers, remedy):
    web.answer = lambda _: target
    said = probe("--require-success", *[f"--header={header}" for header in headers]).stderr
    assert said.endswith(f"to {target}; in `health`, set {remedy}\n")


@pytest.mark.parametrize("flags", [[], ["--path", "/"]])
@pytest.mark.parametrize(("bound", "address", "shown"), [
    ("127.0.0.1", "127.0.0.2", "127.0.0.1:80"),
    ("127.0.1.1", "127.0.0.2", "127.0.1.1:80"),
    ("::1", "127.0.0.2", "[::1]:80"),
    ("0.0.0.0", "::1", "0.0.0.0:80"),
])
def test_a_refusal_names_the_address_at_which_the_port_is_open(programs, flags, bound, address, shown):
    def run_probe():
        command = [programs / "etcdctl", "site", "probe", "--port", "80", *flags]
        return subprocess.run(command, env={"ETCD_HOST_ADDRESS": address}, capture_output=True, text=True, check=False).stderr

    with enter_private_network():
        assert run_probe().endswith("connection refused\n")
        with socket.create_server((bound, 80), family=socket.AF_INET6 if ":" in bound else socket.AF_INET):
            assert f"connection refused; the port is open at {shown}, but not" in run_probe()


def test_a_redirect_to_the_name_in_the_host_header_keeps_the_headers(web, probe):
    web.answer = lambda request: "http://shop.test/a" if request.path == "/" else 200
    assert probe("--require-success", "--header", "host:shop.test", "--header", "Accept:a/b").returncode == 0
    assert [headers.get_all("Host") + headers.get_all("Accept") for _, headers in web.requests] == [["shop.test", "a/b"]] * 2


@pytest.mark.parametrize(("page", "statuses"), [(200, [0, 0, 0]), (403, [0, 0, 1]), (500, [0, 1, 1])])
def test_an_announcer_keeps_the_host_header_of_release_0_6(web, probe, page, statuses):
    web.answer = lambda request: "http://127.0.0.1/" if request.headers["Host"] == "127.0.0.1:80" else page
    assert [probe(*rule).returncode for rule in RULES] == statuses


def test_the_timeout_covers_all_redirects(web, probe):
    web.answer = lambda _: time.sleep(0.6) or "/a"
    assert "no response within 1 s" in probe("--require-success", "--port-timeout", "1").stderr


@pytest.fixture
def site(programs, processes):
    """w1 runs `shop`. The test's server stands in for its program."""
    site = SiteFleet(programs, processes)
    [site.host] = site.start_site(["w1"])
    site.write_groups({"web": {"hosts": ["w1"], "services": ["shop"]}})
    with serve() as site.server:
        yield site


def write_release(site, release, health, **settings):
    settings = {"restart": "shop", "port": site.server.server_port, "health-timeout": 10, **settings}
    site.write_service("shop", {"/srv/shop": release}, health=health, **settings)


def test_the_advice_follows_from_the_result_of_the_check(site):
    site.server.answer = lambda _: 200
    write_release(site, "first", "/")
    site.apply()
    quick = {"health-timeout": 2}

    with socket.socket() as reserved:
        # Keep other tests from listening on this port at the host's address.
        reserved.bind(("127.0.0.1", 0))
        port = reserved.getsockname()[1]
        with socket.create_server(("127.0.1.1", port)):
            write_release(site, "second", "/", port=port, **quick)
            said = site.ctl("apply", ".", status=FAILED)
    assert "`port` failed on w1; the service must listen at the host's address" in said
    assert "raise `health-timeout`" not in said

    # The command's own words are those of a unit that has ended.
    write_release(site, "third", "echo the replica is not active; exit 1", **quick)
    assert "`health` failed on w1; if the service only needs longer" in site.ctl("apply", ".", status=FAILED)


def test_only_a_new_change_must_work_behind_its_redirect(site):
    working = {"first", "second"}
    site.server.answer = lambda request: "/login" if request.path == "/" else 200 if site.host.read("/srv/shop") in working else 500
    write_release(site, "first", "/")
    site.apply()

    # From now on, the first release is like one that has passed only because of its redirect.
    working.remove("first")
    write_release(site, "fatal", "/")
    said = site.ctl("apply", ".", status=FAILED)
    assert "redirected to /login: response with status 500" in said
    assert "was undone" in said

    write_release(site, "second", "/")
    change = site.read_json("apply", ".")["change"]["id"]
    site.ctl("undo", str(change), "--wait")
    site.ctl("restart", "shop")
    assert site.host.read("/srv/shop") == "first"
    assert "write `health: {path: /}`" in site.ctl("status", ".")


@pytest.mark.parametrize(("first", "release"), [("w1", "second"), ("w2", "second"), ("w1", "fatal")])
def test_a_host_that_is_broken_behind_its_redirect_does_not_judge_a_change(site, first, release):
    site.add_workers(["w2", "w3"])
    site.write_groups({"web": {"hosts": list(site.hosts), "services": ["shop"]}})
    broken = set()

    def answer(request):
        _, name, page = request.path.split("/")
        is_broken = name in broken or site.hosts[name].read("/srv/shop") == "fatal"
        return "login" if not page else 500 if is_broken else 200

    site.server.answer = answer
    write_release(site, "first", "/{{ inventory_hostname }}/")
    site.apply()

    broken.add("w1")
    write_release(site, release, "/{{ inventory_hostname }}/")
    said = site.ctl("apply", ".", "--first", first, status=FAILED)
    assert ("was undone" in said) == (release == "fatal"), said
    expected = "first" if release == "fatal" else release
    assert [site.hosts[name].read("/srv/shop") for name in ("w2", "w3")] == [expected] * 2


def test_the_suggested_setting_ends_the_warning_without_a_restart(site):
    site.server.answer = lambda request: 200 if request.headers["X-Forwarded-Proto"] == "https" else "https://shop.test/up"
    write_release(site, "first", "/up")
    setting = "`health: {path: /up, headers: {Host: shop.test, X-Forwarded-Proto: https}}`"
    assert setting in site.ctl("apply", ".", "--strict")
    assert setting in site.add_client("reader", "production.plan").ctl("status", ".")
    site.host.take_steps()

    write_release(site, "first", {"path": "/up"})
    assert "to https://shop.test/up" in site.ctl("apply", ".", status=FAILED)

    write_release(site, "first", {"path": "/up", "headers": {"Host": "shop.test", "X-Forwarded-Proto": "https"}})
    assert "redirect" not in site.ctl("apply", ".") + site.ctl("status", ".")
    assert site.host.take_steps() == []

    site.server.answer = lambda _: "https://shop.test/up"
    wait_for(lambda: not site.list_instances(), "the announcer rejects the redirect")


def test_headers_stay_text_and_a_secret_stays_private(site):
    headers = """{A: 1.10, B: on, C: 007, D: "it's 5% $x", Authorization: "Bearer {{ token }}"}"""
    write_release(site, "first", {"path": "/", "headers": "HEADERS"}, secrets=["token"])
    site.replace("services/shop/service.yaml", '"HEADERS"', headers)
    site.server.answer = lambda request: 401 if "wrong" in request.headers["Authorization"] else 200

    site.ctl("apply", ".", secrets={"token": "sesame-one"})
    site.ctl("apply", ".", secrets={"token": "sesame-wrong"}, status=FAILED)
    site.ctl("apply", ".", secrets={"token": "sesame-two"})
    site.add_client("reader", "production.plan").ctl("plan", ".")

    site.server.requests.clear()
    wait_for(lambda: site.server.requests, "the announcer sends a request")
    sent = site.server.requests[0][1]
    assert [sent[name] for name in [*"ABCD", "Authorization"]] == ["1.10", "on", "007", "it's 5% $x", "Bearer sesame-two"]

    assert "sesame" not in "".join(site.transcript)
    holders = site.host.run("sh", "-c", "grep -rl sesame /etc/etcd /etc/systemd | xargs stat -c %a")
    assert set(holders.split()) == {"600"}


@pytest.mark.parametrize("test", [{"path": "/"}, {"command": "sleep 4"}])
def test_a_slow_check_passes_within_its_timeout(site, test):
    site.server.answer = lambda _: time.sleep(4) or 200
    write_release(site, "first", {**test, "timeout": "10s", "interval": 1}, **{"health-timeout": 30})
    site.apply()
    assert site.list_instances() == {("shop", "w1")}


def test_the_interval_spaces_the_checks(site):
    site.server.answer = lambda _: 200
    write_release(site, "first", {"path": "/", "interval": "5m"})
    site.apply()

    site.server.requests.clear()
    time.sleep(5)
    assert site.server.requests == []
