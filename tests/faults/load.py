"""Clients that write and read through all members at once, and write down each operation for `check.py`.

A line of the history is a JSON array. Times are microseconds of the monotonic clock of the host that runs the clients:

    ["write", client, start, end, outcome, [[key, value], ...], [index, ...], ttl]
    ["read",  client, start, end, key, value, index, store_index]
    ["event", watcher, time, index, action, key, value]
    ["note",  time, text]

The outcome is "ok", "refused" (certainly not applied) or "unknown". Each value is written by one operation only.
"""
import json
import random
import threading
import time
import urllib.parse
from http.client import HTTPConnection, HTTPException

ROOT = "/load"
REGISTERS, COUNTERS = 6, 2


def now():
    return time.monotonic_ns() // 1000


class History:
    """The file with the operations of one run. Its methods may be called from all threads."""

    def __init__(self, path):
        self.path, self.file, self.lock, self.operations = path, open(path, "w", encoding="utf-8"), threading.Lock(), 0

    def add(self, *line):
        text = json.dumps(line, separators=(",", ":")) + "\n"
        with self.lock:
            self.file.write(text)
            self.operations += line[0] in ("write", "read")

    def note(self, text):
        self.add("note", now(), text)

    def close(self):
        self.file.close()


class Client(threading.Thread):
    """Sends one request after the other, each to a random member or the worker."""

    def __init__(self, load, number):
        super().__init__(daemon=True)
        self.load, self.name, self.count = load, f"c{number}", 0
        self.random = random.Random(f"{load.seed} {number}")
        self.connections = {}

    def run(self):
        kinds = [self.put] * 4 + [self.read] * 5 + [self.append, self.append, self.increment, self.transaction, self.expiring]
        while not self.load.stopping.is_set():
            member = self.random.choice(self.load.hosts)
            if not self.random.choice(kinds)(member):
                self.load.stopping.wait(0.02)
        for connection in self.connections.values():
            connection.close()

    def value(self):
        self.count += 1
        return f"{self.name}.{self.count}"

    def request(self, member, method, path, body=None, headers=None):
        """Status, store index and body; none without an answer."""
        connection = self.connections.get(member)
        if connection is None:
            connection = self.connections[member] = HTTPConnection("127.0.0.1", member.client_port, timeout=3)
        if isinstance(body, dict):
            body = urllib.parse.urlencode(body)
            headers = {"Content-Type": "application/x-www-form-urlencoded", **(headers or {})}
        try:
            connection.request(method, path, body, headers or {})
            answer = connection.getresponse()
            data = answer.read()
            return answer.status, int(answer.getheader("X-Etcd-Index") or 0), json.loads(data)
        except (OSError, HTTPException, ValueError):
            connection.close()
            return None

    def write(self, member, method, path, form, written, ttl=None, key=None):
        """Send a write and record its outcome. With an idempotency key, repeat it until there is an answer."""
        start, attempts = now(), 5 if key else 1
        headers = {"Idempotency-Key": key} if key else {}
        outcome, indices, answer = "unknown", [], None
        for _ in range(attempts):
            answer = self.request(member, method, path, form, headers)
            if answer and answer[0] < 500:
                break
            member = self.random.choice(self.load.hosts)
        if answer and answer[0] in (200, 201):
            body = answer[2]
            nodes = [item["node"] for item in body["results"]] if "results" in body else [body["node"]]
            outcome, indices = "ok", [node["modifiedIndex"] for node in nodes]
            written = [[node["key"], value] for node, (_, value) in zip(nodes, written)]
        elif answer and answer[0] < 500:
            outcome = "refused"
        self.load.history.add("write", self.name, start, now(), outcome, written, indices, ttl)
        return outcome == "ok"

    def put(self, member):
        key, value = f"{ROOT}/r{self.random.randrange(REGISTERS)}", self.value()
        return self.write(member, "PUT", f"/v2/keys{key}", {"value": value}, [[key, value]])

    def append(self, member):
        """Create a key in order, once, however often the request is repeated."""
        value = self.value()
        return self.write(
            member, "POST", f"/v2/keys{ROOT}/queue", {"value": value}, [[f"{ROOT}/queue", value]],
            key=f"{self.load.seed}.{value}")

    def expiring(self, member):
        value, ttl = self.value(), self.random.randrange(1, 4)
        key = f"{ROOT}/ttl-{value}"
        return self.write(member, "PUT", f"/v2/keys{key}", {"value": value, "ttl": ttl}, [[key, value]], ttl=ttl)

    def transaction(self, member):
        value = self.value()
        written = [[f"{ROOT}/pair-{side}", value] for side in ("a", "b")]
        body = {"then": [{"action": "set", "key": key, "value": value} for key, value in written]}
        headers = {"Content-Type": "application/json"}
        start, outcome, indices = now(), "unknown", []
        answer = self.request(member, "POST", "/v2/txn", json.dumps(body), headers)
        if answer and answer[0] == 200:
            outcome, indices = "ok", [item["node"]["modifiedIndex"] for item in answer[2]["results"]]
        elif answer and answer[0] < 500:
            outcome = "refused"
        self.load.history.add("write", self.name, start, now(), outcome, written, indices, None)
        return outcome == "ok"

    def increment(self, member):
        """Add one to a counter, if nobody else did since it was read."""
        key = f"{ROOT}/n{self.random.randrange(COUNTERS)}"
        found = self.request(member, "GET", f"/v2/keys{key}?quorum=true")
        if not found or found[0] not in (200, 404):
            return False
        if found[0] == 404:
            form = {"value": "1", "prevExist": "false"}
        else:
            node = found[2]["node"]
            form = {"value": str(int(node["value"]) + 1), "prevIndex": node["modifiedIndex"]}
        return self.write(member, "PUT", f"/v2/keys{key}", form, [[key, form["value"]]])

    def read(self, member):
        names = [f"r{number}" for number in range(REGISTERS)] + ["pair-a", "pair-b"]
        key = f"{ROOT}/{self.random.choice(names)}"
        start = now()
        answer = self.request(member, "GET", f"/v2/keys{key}?quorum=true")
        if not answer or answer[0] not in (200, 404):
            return False
        node = answer[2]["node"] if answer[0] == 200 else {}
        self.load.history.add(
            "read", self.name, start, now(), key, node.get("value"), node.get("modifiedIndex", 0), answer[1])
        return True


class Watcher(threading.Thread):
    """Follows all changes below the root through any of `hosts`, and continues at the next index after a lost connection."""

    def __init__(self, load, number, hosts):
        super().__init__(daemon=True)
        self.hosts = hosts
        self.load, self.name, self.index = load, f"w{number}", 0
        self.random = random.Random(f"{load.seed} watcher {number}")

    def run(self):
        while not self.load.watched.is_set():
            try:
                self.follow(self.random.choice(self.hosts))
            except (OSError, HTTPException, ValueError):
                self.load.watched.wait(0.05)

    def follow(self, member):
        connection = HTTPConnection("127.0.0.1", member.client_port, timeout=2)
        try:
            connection.request("GET", f"/v2/keys{ROOT}?wait=true&recursive=true&stream=true&waitIndex={self.index + 1}")
            answer = connection.getresponse()
            if answer.status != 200:
                raise ValueError(f"status {answer.status}")
            decoder, text = json.JSONDecoder(), ""
            while not self.load.watched.is_set():
                piece = answer.read1(1 << 16)
                if not piece:
                    return
                text += piece.decode()
                at = 0
                while at < len(text):
                    try:
                        event, at = decoder.raw_decode(text, at)
                    except ValueError:
                        break
                    self.record(event)
                text = text[at:].lstrip()
        finally:
            connection.close()

    def record(self, event):
        node = event["node"]
        self.index = node["modifiedIndex"]
        self.load.history.add("event", self.name, now(), self.index, event["action"], node["key"], node.get("value"))


class Load:
    """Clients and watchers, for as long as the `with` statement."""

    def __init__(self, members, worker, history, seed, clients, watchers=2):
        self.members, self.history, self.seed = list(members), history, seed
        self.hosts = [*members, worker]
        self.stopping, self.watched = threading.Event(), threading.Event()
        self.clients = [Client(self, number) for number in range(clients)]
        self.watchers = [Watcher(self, number, self.members) for number in range(watchers)]
        self.watchers.append(Watcher(self, watchers, [worker]))

    def __enter__(self):
        for thread in self.watchers + self.clients:
            thread.start()
        return self

    def __exit__(self, kind, *_):
        self.stopping.set()
        for client in self.clients:
            client.join()
        if kind is None:
            self.finish()
        self.watched.set()
        for watcher in self.watchers:
            watcher.join()

    def finish(self):
        """Write a last key, and wait until the watchers have seen it."""
        client, end = Client(self, len(self.clients)), time.monotonic() + 30
        while True:
            value = client.value()
            path, written = f"/v2/keys{ROOT}/end", [[f"{ROOT}/end", value]]
            if client.write(client.random.choice(self.members), "PUT", path, {"value": value}, written):
                break
            assert time.monotonic() < end, "no write is accepted after the faults"
        answer = client.request(self.members[0], "GET", f"/v2/keys{ROOT}/end?quorum=true")
        last = answer[2]["node"]["modifiedIndex"] if answer and answer[0] == 200 else 0
        while any(watcher.index < last for watcher in self.watchers):
            assert time.monotonic() < end, "a watcher does not receive the last event"
            time.sleep(0.05)
