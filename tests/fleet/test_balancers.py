"""The recipes of docs/rollouts/balancers.md with real nginx and HAProxy, and the requests that fail without them. Needs root."""

import contextlib
import os
import threading
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from fixture.hooks import HookHost
from fixture.manual import blocks
from fixture.ports import free_ports
from fixture.processes import TIMEOUT, wait_for

NO_BACKEND = "no backend is announced; keeping the last list"
KEEP_LAST_LIST = "{{ fail('" + NO_BACKEND + "') }}"


class NameHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.server.name.encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Backend(ThreadingHTTPServer):
    """A web service that responds with its name."""

    def __init__(self, name):
        super().__init__(("127.0.0.1", *free_ports(1)), NameHandler)
        self.name = name
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def stop(self):
        self.shutdown()
        self.server_close()


def fetch(connection):
    """Send one request without a retry. Return the name of the backend, the status of an error, or `closed`."""
    try:
        connection.request("GET", "/")
        response = connection.getresponse()
        body = response.read().decode()
    except ConnectionError:
        return "closed"
    return body if response.status == 200 else response.status


class Balancer:
    """A balancer with the hook of its section in the manual. Only paths, the port and `systemctl` differ."""

    def __init__(self, host):
        self.host = host
        self.folder = host.folder
        [self.port] = free_ports(1)

        self.backends = {name: Backend(name) for name in "ab"}
        for backend in self.backends.values():
            host.processes.callback(backend.stop)

    def write_hook(self, edits):
        [recipe] = [block for block in blocks("docs/rollouts/balancers.md") if block.section == self.section]
        text = "\n".join(recipe.lines)
        for old, new in (self.list_local_settings() | edits).items():
            assert old in text
            text = text.replace(old, new)

        draft = self.folder / "draft"
        draft.write_text(text)
        draft.chmod(0o644)
        draft.replace(self.host.hook_file)

    def start_hook(self, edits=None):
        systemctl = self.folder / "systemctl"
        reload = f"[ ! -e pid ] || kill -{self.reload_signal} $(cat pid)"
        systemctl.write_text(f'#!/bin/sh\n[ "$1" = try-reload-or-restart ] || exit 1\n{reload}\n')
        systemctl.chmod(0o755)

        self.write_hook(edits or {})
        self.host.wrapper = ["env", f"PATH={self.folder}:{os.environ['PATH']}:/usr/sbin"]
        self.host.start()

    def start(self, edits=None):
        """Start the hook and the balancer, with both backends."""
        for name in self.backends:
            self.announce(name)
        self.start_hook(edits)
        self.wait_for_status("up to date")

        self.start_program()
        self.wait_for_responses("a", "b")

    def announce(self, name):
        self.host.ctl("set", f"/services/web/{name}", f"127.0.0.1:{self.backends[name].server_port}")

    def withdraw_all(self):
        self.host.ctl("rm", "--recursive", "/services/web")

    def connect(self):
        return contextlib.closing(HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT))

    def collect_responses(self):
        responses = set()
        for _ in range(8):
            with self.connect() as connection:
                responses.add(fetch(connection))
        return responses

    def wait_for_responses(self, *expected):
        wait_for(lambda: self.collect_responses() == set(expected), f"the responses are {expected}")

    def wait_for_status(self, text):
        wait_for(lambda: text in str(self.host.read_status()), f"the hook reports: {text}", interval=0.2)

    def stop_backend_behind_idle_clients(self):
        """Withdraw and stop backend a, and return the next response of each of eight keep-alive clients."""
        clients = [self.host.processes.enter_context(self.connect()) for _ in range(8)]
        assert {fetch(client) for client in clients} == {"a", "b"}

        self.host.ctl("rm", "/services/web/a")
        wait_for(lambda: self.stop_message in self.host.processes.read_log("balancer"), "the old process is stopping")
        self.wait_for_responses("b")
        self.backends["a"].stop()

        return [fetch(client) for client in clients]


class Nginx(Balancer):
    section = "nginx"
    reload_signal = "HUP"
    stop_message = "gracefully shutting down"

    def format_preamble(self, pid_file):
        """Return the start of a configuration that uses none of the package's directories."""
        modules = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        paths = " ".join(f"{module}_temp_path {self.folder}/temp;" for module in modules)
        return f"pid {self.folder}/{pid_file}; error_log stderr notice; events {{}} http {{ access_log off; {paths}"

    def list_local_settings(self):
        return {
            "/run/": f"{self.folder}/",
            "/etc/nginx/conf.d/web.conf": str(self.host.file),
            "listen 80": f"listen 127.0.0.1:{self.port}",
            "events {} http {": self.format_preamble("check.pid"),
        }

    def start_program(self):
        config = self.folder / "nginx.conf"
        config.write_text(f"daemon off; {self.format_preamble('pid')} include {self.host.file}; }}")
        self.host.processes.start("balancer", "nginx", "-e", "stderr", "-c", config)


class Haproxy(Balancer):
    section = "HAProxy"
    reload_signal = "USR2"
    stop_message = "Proxy web stopped"

    def list_local_settings(self):
        return {"/etc/haproxy/haproxy.cfg": str(self.host.file), "bind :80": f"bind 127.0.0.1:{self.port}"}

    def start_program(self):
        # Use master-worker mode, as the package's unit does.
        options = ["-W", "-f", self.host.file, "-p", self.folder / "pid"]
        self.host.processes.start("balancer", "/usr/sbin/haproxy", *options)

        # The worker serves while the master is still executing itself anew, and a reload signal is lost until then.
        wait_for(lambda: "Loading success" in self.host.processes.read_log("balancer"), "the master is ready")


@pytest.fixture
def host(programs, processes, start_cluster):
    [member] = start_cluster(size=1).members
    return HookHost(programs, processes, "lb", member.client_url)


@pytest.mark.parametrize("kind", [Nginx, Haproxy])
def test_the_last_list_stays_until_a_backend_returns(host, kind):
    balancer = kind(host)
    balancer.start()

    balancer.withdraw_all()
    balancer.wait_for_status(NO_BACKEND)
    assert host.read_status()["status"] == "failing"
    assert balancer.collect_responses() == {"a", "b"}

    balancer.announce("b")
    balancer.wait_for_responses("b")
    balancer.wait_for_status("up to date")


@pytest.mark.parametrize(
    ("kind", "empty_list", "status"), [(Nginx, "server 127.0.0.1:1 down;", 502), (Haproxy, "", 503)]
)
def test_an_empty_list_fails_every_request(host, kind, empty_list, status):
    balancer = kind(host)
    balancer.start({KEEP_LAST_LIST: empty_list})

    balancer.withdraw_all()
    balancer.wait_for_responses(status)


@pytest.mark.parametrize("kind", [Nginx, Haproxy])
def test_a_new_balancer_waits_for_its_first_backend(host, kind):
    balancer = kind(host)
    balancer.start_hook()
    balancer.wait_for_status(NO_BACKEND)
    assert host.read() is None

    balancer.announce("a")
    balancer.wait_for_status("up to date")
    balancer.start_program()
    balancer.wait_for_responses("a")


@pytest.mark.parametrize("kind", [Nginx, Haproxy])
def test_the_check_refuses_an_invalid_new_file(host, kind):
    balancer = kind(host)
    balancer.start()
    valid = host.read()

    balancer.write_hook({"server {{": "sevrer {{"})
    balancer.wait_for_status("check: exit 1")
    assert host.read() == valid


def test_haproxy_serves_keep_alive_clients_across_a_reload(host):
    balancer = Haproxy(host)
    balancer.start()

    assert balancer.stop_backend_behind_idle_clients() == ["b"] * 8


@pytest.mark.parametrize(("option", "failure"), [("idle-close-on-response", "closed"), ("redispatch 1", 503)])
def test_haproxy_fails_keep_alive_clients_without_an_option(host, option, failure):
    balancer = Haproxy(host)
    balancer.start({f"option {option}": ""})

    assert failure in balancer.stop_backend_behind_idle_clients()


def test_nginx_closes_idle_connections_at_a_reload(host):
    balancer = Nginx(host)
    balancer.start()

    assert "closed" in balancer.stop_backend_behind_idle_clients()
