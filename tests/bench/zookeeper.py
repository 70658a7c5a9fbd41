"""A ZooKeeper cluster, and as much of its client protocol as it takes to write and read nodes."""
import contextlib
import os
import random
import select
import socket
import struct
import time

from cluster import Cluster

CREATE, GET_DATA, SET_DATA = 1, 4, 5
ANY_VERSION, ALL_PERMISSIONS, SESSION_MS = -1, 31, 30_000
PATHS, VALUE = [b"/%08d" % number for number in range(1000)], b"v" * 256


class ZooKeeper(Cluster):
    # The third is for elections.
    ports_per_member = 3

    def __init__(self, jar, base):
        super().__init__("ZooKeeper", "java", 3, base)
        self.jar = jar

    def start(self, number):
        folder = os.path.join(self.dir, f"m{number}")
        settings = ["tickTime=2000", "initLimit=10", "syncLimit=5", "maxClientCnxns=0", "admin.enableServer=false",
                    f"dataDir={folder}", "clientPortAddress=127.0.0.1", f"clientPort={self.ports[2 * number]}"]
        settings += [f"server.{other + 1}={self.address(other, True)}:{self.ports[2 * self.count + other]}"
                     for other in range(self.count)]
        os.mkdir(folder)
        for name, text in (("myid", number + 1), ("zoo.cfg", "\n".join(settings))):
            with open(os.path.join(folder, name), "w", encoding="utf-8") as file:
                print(text, file=file)
        return self.spawn(number, ["-cp", self.jar, "org.apache.zookeeper.server.quorum.QuorumPeerMain",
                                   os.path.join(folder, "zoo.cfg")])

    def connect(self, number):
        return socket.create_connection(("127.0.0.1", self.ports[2 * number]), timeout=30)

    def read_status(self, number):
        with contextlib.suppress(OSError), self.connect(number) as connection:
            connection.sendall(b"srvr")
            return connection.makefile("rb").read()
        return b""

    def wait(self, number):
        self.until(number, lambda: b"Mode: " in self.read_status(number))

    def wait_leader(self):
        """Create the nodes; that takes a leader."""
        open_to_all = struct.pack(">ii", 1, ALL_PERMISSIONS) + frame(b"world") + frame(b"anyone")
        with self.open_session(0) as session:
            session.sendall(b"".join(encode(CREATE, path, frame(VALUE) + open_to_all + bytes(4)) for path in PATHS))
            for _ in PATHS:
                receive_answer(session)

    def leads(self, number):
        return b"Mode: leader" in self.read_status(number)

    def open_session(self, number):
        session = self.connect(number)
        session.sendall(frame(struct.pack(">iqiq", 0, 0, SESSION_MS, 0) + frame(bytes(16))))
        receive_frame(session)
        # Without a timeout a read is one system call. `run` has the timeout.
        session.settimeout(None)
        return session


def run(sessions, workload, seconds):
    """Keep one request in flight in each session; returns the number of answers."""
    if workload == "put":
        requests = [encode(SET_DATA, path, frame(VALUE) + struct.pack(">i", ANY_VERSION)) for path in PATHS]
    else:
        requests = [encode(GET_DATA, path, b"\0") for path in PATHS]
    waiting, answers, end = {session.fileno(): session for session in sessions}, 0, time.monotonic() + seconds
    with select.epoll() as poll:
        for session in sessions:
            poll.register(session, select.EPOLLIN)
            session.sendall(random.choice(requests))
        while waiting:
            ready = poll.poll(30)
            if not ready:
                raise TimeoutError("ZooKeeper does not answer")
            for file, _ in ready:
                receive_answer(waiting[file])
                answers += 1
                if time.monotonic() < end:
                    waiting[file].sendall(random.choice(requests))
                else:
                    del waiting[file]
    return answers


def frame(content):
    return struct.pack(">i", len(content)) + content


def encode(operation, path, rest):
    return frame(struct.pack(">ii", 1, operation) + frame(path) + rest)


def receive_frame(session):
    (length,) = struct.unpack(">i", session.recv(4, socket.MSG_WAITALL))
    return session.recv(length, socket.MSG_WAITALL)


def receive_answer(session):
    _, _, error = struct.unpack_from(">iqi", receive_frame(session))
    if error:
        raise RuntimeError(f"ZooKeeper answered with error {error}")
