"""Relays in front of the peer ports of members, which can cut a member off from its peers but not from its clients."""

import contextlib
import os
import re
import socket
import threading
from pathlib import Path


class Network(contextlib.AbstractContextManager):
    def __init__(self):
        self.members, self.listeners = [], []
        self.isolated = None

    def __exit__(self, *_):
        for listener in self.listeners:
            shut_down(listener)
            listener.close()

    def add(self, member):
        """Start a relay for the member, and return its port."""
        listener = socket.create_server(("127.0.0.1", 0))
        self.members.append(member)
        self.listeners.append(listener)
        spawn(self.accept, listener, member)
        return listener.getsockname()[1]

    @contextlib.contextmanager
    def isolate(self, member):
        """Drop all bytes to and from the member. Its connections stay open, so it learns of this only by timeouts."""
        self.isolated = member
        try:
            yield
        finally:
            self.isolated = None

    def accept(self, listener, target):
        with contextlib.suppress(OSError):
            while True:
                spawn(self.relay, *listener.accept(), target)

    def relay(self, caller, address, target):
        with caller, contextlib.suppress(OSError):
            source = self.find_owner(address, caller.getsockname())
            if not source:
                return
            with socket.create_connection(("127.0.0.1", target.peer_port)) as callee:
                responses = spawn(self.forward, callee, caller, (source, target))
                self.forward(caller, callee, (source, target))
                responses.join()

    def find_owner(self, local, remote):
        """Return the member whose process has this connection."""
        inode = rf":{local[1]:04X} \w+:{remote[1]:04X} 01(?: +\S+){{5}} +(\d+)"
        # The kernel's table can omit a socket while others are opened.
        for _ in range(3):
            row = re.search(inode, Path("/proc/net/tcp").read_text())
            for member in self.members:
                if row and member.process and f"socket:[{row[1]}]" in list_files(member.process.pid):
                    return member
        return None

    def forward(self, source, sink, ends):
        has_gap = False
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 18):
                if self.isolated in ends:
                    has_gap = True
                elif has_gap:
                    break
                else:
                    sink.sendall(data)
        shut_down(source)
        shut_down(sink)


def list_files(pid):
    for link in Path(f"/proc/{pid}/fd").glob("*"):
        with contextlib.suppress(OSError):
            yield os.readlink(link)


def spawn(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def shut_down(connection):
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
