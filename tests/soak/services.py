"""The services that hooks restart, and their balancer. They are TCP servers in threads, so a restart costs little."""

import contextlib
import socket
import threading
import time
from typing import NamedTuple

from fixture.ports import free_ports
from fixture.processes import TIMEOUT

from .journal import start_thread
from .paths import make_folder, read_listing

START_SECONDS = 0.1


class Response(NamedTuple):
    """The configuration that a service has loaded, and the label of the command that has started it."""

    text: str
    label: str
    # The listing of its folder at that time.
    paths: str


class Server:
    """A listener that passes each connection to `handle`."""

    def __init__(self, port, handle):
        self.listener = socket.create_server(("127.0.0.1", port))
        self.thread = start_thread(self.accept, handle)

    def accept(self, handle):
        with contextlib.suppress(OSError):
            while True:
                handle(self.listener.accept()[0])

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.thread.join()
        self.listener.close()


def send_request(port):
    """Return the response of the service at a port, or None if the service is down."""
    with socket.socket() as stream:
        stream.settimeout(TIMEOUT)
        try:
            stream.connect(("127.0.0.1", port))
        except ConnectionRefusedError:
            return None
        return Response(*stream.recv(4096, socket.MSG_WAITALL).decode().split("\n"))


class Instance:
    """A service on one host. It reads its file when it starts, and these words in the file make it fail:

    refused       The restart fails.
    crash         The restart succeeds, but the service does not run.
    not-on-HOST   The same, on that host only.
    short-lived   The service dies after its first `verify`.
    """

    def __init__(self, host, name, witness):
        self.host = host
        self.name = name
        self.witness = witness
        [self.port] = free_ports(1)
        self.file = host.files / f"{name}.conf"
        self.folder = make_folder(host.files / f"{name}.d")
        self.companion_folder = make_folder(host.files / f"{name}-companion.d")
        # The announcer checks this file, because a request would cost a second process for each check.
        self.ready_file = host.folder / f"{name}.ready"

        self.server = None
        self.loaded = Response("", "", "")
        self.restarting = threading.Lock()
        # Whether it is down for another reason than a hook's command.
        self.has_died = False
        self.can_start = True
        # Further seconds that `restart` or `verify` takes.
        self.delays = {}

    def __str__(self):
        return f"{self.name}@{self.host.name}"

    def read_lines(self):
        with contextlib.suppress(FileNotFoundError):
            return self.file.read_text().split("\n")
        return [""]

    def read_text(self):
        return self.read_lines()[0]

    def respond(self, stream):
        with stream:
            stream.sendall("\n".join(self.loaded).encode())

    def start(self, label=None):
        """Start the service unless it runs. Return whether the service manager reports success."""
        with self.witness.changed:
            if self.server or not self.host.is_on:
                return self.host.is_on

            text = self.read_text()
            self.loaded = Response(text, label or self.loaded.label, read_listing(self.folder, skips_hidden=True))
            is_fatal = any(word in text for word in ("refused", "crash", f"not-on-{self.host.name}"))
            if is_fatal or not self.can_start:
                self.witness.observe(self, f"cannot start with {text}")
                return "refused" not in text

            self.server = Server(self.port, self.respond)
            self.has_died = False
            self.ready_file.touch()
            self.witness.observe(self, f"serves {text} ({self.loaded.label})")
            return True

    def close(self):
        if self.server:
            self.ready_file.unlink(missing_ok=True)
            self.server.close()
            self.server = None

    def stop(self, _label=None):
        with self.witness.changed:
            self.close()
            self.witness.observe(self, "is stopped by its hook")
        return True

    def kill(self):
        with self.witness.changed:
            self.has_died = True
            self.close()
            self.witness.observe(self, "dies")

    def restart(self, label):
        with self.restarting:
            with self.witness.changed:
                self.witness.record_step(self, "restart", label)
                self.stop()
            time.sleep(START_SECONDS + self.delays.get("restart", 0))
            return self.start(label)

    def prepare(self, label):
        self.witness.record_step(self, "prepare", label)
        self.witness.journal.note(self, f"prepares {label}")
        return "refused" not in label

    def verify(self, _label):
        time.sleep(self.delays.get("verify", 0))
        with self.witness.changed:
            response = send_request(self.port)
            if response and "short-lived" in response.text:
                self.kill()
        return response is not None


class Balancer(Instance):
    """A service whose file also has a line for each other service, with the ports of its backends."""

    def __init__(self, host, name, witness):
        super().__init__(host, name, witness)
        self.routes = {}

    def reload(self, label):
        with self.witness.changed:
            text, *lines = self.read_lines()
            if "refused" in text:
                return False

            self.start(label)
            self.loaded = self.loaded._replace(text=text, label=label)
            rows = [line.split() for line in lines if line]
            self.routes = {name: [int(port) for port in ports] for name, *ports in rows}
            routed = " ".join(str(instance) for instance in self.witness.instances if self.has_route(instance))
            self.witness.observe(self, f"loads {text} ({label}), and routes to {routed}")
            return True

    def has_route(self, instance):
        return instance.port in self.routes.get(instance.name, [])
