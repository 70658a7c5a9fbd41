"""`etcdctl apply` with other writers, lost responses and killed leaders."""

import contextlib
import itertools
import json
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from fixture.gateway import NoAnswer, Refused
from fixture.hooks import HookHost
from fixture.keys_file import PREFIX, Checkout
from fixture.network import copy_bytes, spawn, speaks_http2
from fixture.processes import TIMEOUT, wait_for

pytestmark = pytest.mark.parametrize("api", ["v2", "v3"])
SIZE = 30


@contextlib.contextmanager
def intercepting(members, on_apply):
    """Yield the options for a relay to a running member. `on_apply` gets a function that forwards the first
    request to apply, and returns its response, or None to lose it."""
    pending = [on_apply]

    def find_port():
        return next(member.client_port for member in members if member.is_running())

    class Relay(BaseHTTPRequestHandler):
        def handle(self):
            if not speaks_http2(self.connection):
                super().handle()
                return
            with socket.create_connection(("127.0.0.1", find_port())) as server:
                spawn(copy_bytes, self.connection, server)
                copy_bytes(server, self.connection)

        def forward(self):
            with contextlib.closing(HTTPConnection("127.0.0.1", find_port(), timeout=TIMEOUT)) as connection:
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                connection.request(self.command, self.path, body, dict(self.headers))
                response = connection.getresponse()
                return response, response.read()

        def do_POST(self):
            if result := pending.pop()(self.forward) if pending and self.path.endswith("/apply") else self.forward():
                response, body = result
                self.send_response_only(response.status)
                for header in response.getheaders():
                    self.send_header(*header)
                self.end_headers()
                self.wfile.write(body)

        do_GET = do_POST

    with ThreadingHTTPServer(("127.0.0.1", 0), Relay) as server:
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        try:
            yield ["--no-sync", "-C", f"127.0.0.1:{server.server_port}"]
        finally:
            server.shutdown()
    assert not pending


def test_a_write_after_the_diff_fails_the_apply(programs, folder, start_cluster, api):
    site = Checkout(programs, folder, api, start_cluster(size=1).members)

    def write_first(forward):
        site.put(f"{PREFIX}/other", "1")
        return forward()

    with intercepting(site.members, write_first) as options:
        relayed = Checkout(programs, folder / "relayed", api, options=options)
        assert "changed since the diff" in relayed.ctl("apply", site.write({"a": 1}), status=4)
    assert site.read() == {"other": "1"}


def test_an_apply_that_is_retried_at_the_next_leader_is_recorded_once(programs, folder, start_cluster, api):
    cluster = start_cluster(election_ms=1000)
    site = Checkout(programs, folder, api, cluster.members)

    def lose_response(forward):
        forward()
        cluster.leader().kill()

    with intercepting(site.members, lose_response) as options:
        change = Checkout(programs, folder / "relayed", api, options=options).apply({"a": 1})
    assert [str(one["id"]) for one in site.list_changes()] == [change]


def make_generation(number):
    """Return keys that add, change and remove some of those of any near generation."""
    return {f"k{index + number % 7}": str(number) for index in range(SIZE)}


def test_no_read_and_no_file_has_half_of_a_change(programs, folder, processes, start_cluster, api):
    cluster = start_cluster(election_ms=1000)
    site = Checkout(programs, folder, api, cluster.members)
    applied = {"0": site.apply(make_generation(0), "-m", "0")}
    host = HookHost(programs, processes, "h", ",".join(member.client_url for member in cluster.members), api)
    template = " ".join(f"{{{{ get('{PREFIX}/k{index}', '') }}}}" for index in range(SIZE + 7)) + "\n"
    templates = [{"dest": str(host.file), "inline": template}]
    host.configure(templates=templates, command='cat app.conf >>"$JOURNAL"', on_failure=None).start()
    wait_for(host.journal.exists, "the hook runs")
    numbers, stop, outdated, seen = itertools.count(1), threading.Event(), set(), set()

    def write(name):
        while not stop.is_set():
            number = next(numbers)
            file = site.write(make_generation(number), name)
            done = site.attempt("-o", "json", "apply", file, "--take-over", "-m", str(number))
            if done.returncode == 0:
                applied[str(number)] = str(json.loads(done.stdout)["change"]["id"])
            else:
                assert "changed since the diff" in done.stderr, done.stderr
                outdated.add(str(number))

    def read():
        members = itertools.cycle(cluster.members)
        while not stop.wait(0.02):
            with contextlib.suppress(NoAnswer, Refused):
                # A follower may not have the first change yet.
                if keys := site.read(member=next(members)):
                    assert keys == make_generation(int(keys["k10"]))
                    seen.add(keys["k10"])

    def wait_for_changes():
        goal = len(seen) + 3
        wait_for(lambda: len(seen) >= goal or any(task.done() for task in tasks), "further changes are read")

    with ThreadPoolExecutor() as pool:
        tasks = [pool.submit(write, "a.json"), pool.submit(write, "b.json"), pool.submit(read)]
        try:
            wait_for_changes()
            leader = cluster.leader()
            leader.kill()
            wait_for_changes()
            leader.start()
            wait_for(leader.is_serving, "the first leader is back")
            cluster.leader().kill()
            wait_for_changes()
        finally:
            stop.set()
    for task in tasks:
        task.result()
    changes = site.list_changes()
    assert sorted((one["message"], str(one["id"])) for one in changes) == sorted(applied.items())
    assert not seen & outdated
    last = [changes[0]["message"]] * SIZE
    wait_for(lambda: host.journal.read_text().split()[-SIZE:] == last, "the hook renders the last change")
    for values in map(str.split, host.journal.read_text().splitlines()):
        assert values == values[:1] * SIZE
