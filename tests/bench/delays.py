#!/usr/bin/env -S python3 -B
"""Measures the time from the start of a write until a host's command runs, beside confd and etcd's `etcdctl watch`.

Needs root and an idle machine. Each store is one member that syncs its log.
"""

import argparse
import base64
import contextlib
import json
import os
import select
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from fixture.ports import free_ports
from fixture.processes import TIMEOUT, Processes, wait_for
from options import ROOT, parse
from tables import median_with_spread, table

# The pause between two rounds, in seconds. A hook skips its delay at most once a second.
ROUND_PAUSE = 1.1
# The pause after each write, in seconds, in which its host finishes the change.
WRITE_PAUSE = 0.3
# The limit of etcd for the operations of a transaction.
BATCH = 128
AWAITED = "`set --wait`, to the command; etcd's `put` and confd"


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Store:
    """A sole member, and one open connection to it."""

    def __init__(self, port: int, etcdctl: list[str | Path]) -> None:
        self.url = f"http://127.0.0.1:{port}"
        self.etcdctl = etcdctl
        self.connection = HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)
        self.lease = wait_for(self.try_lease, f"the store at {self.url} serves")

    def try_lease(self) -> str | None:
        try:
            return str(self.post("/v3/lease/grant", {"TTL": 3600})["ID"])
        except (OSError, AssertionError):
            self.connection.close()
            return None

    def send(self, method: str, path: str, body: str, content_type: str) -> dict[str, object]:
        self.connection.request(method, path, body, {"Content-Type": content_type})
        response = self.connection.getresponse()
        text = response.read()
        assert response.status in (200, 201), text
        return dict(json.loads(text))

    def post(self, path: str, body: object) -> dict[str, object]:
        return self.send("POST", path, json.dumps(body), "application/json")

    def put(self, api: str, key: str, value: str, expires: bool = False) -> None:
        if api == "v2":
            form = f"value={value}&ttl=3600" if expires else f"value={value}"
            self.send("PUT", f"/v2/keys{key}", form, "application/x-www-form-urlencoded")
        else:
            self.post("/v3/kv/put", {"key": encode(key), "value": encode(value), "lease": self.lease if expires else "0"})

    def fill(self, api: str, prefix: str, count: int) -> None:
        keys = [f"{prefix}/k{number}" for number in range(1, count)]
        if api == "v2":
            for key in keys:
                self.put(api, key, "filler")
            return
        for start in range(0, len(keys), BATCH):
            puts = [{"request_put": {"key": encode(key), "value": encode("filler")}} for key in keys[start : start + BATCH]]
            self.post("/v3/kv/txn", {"success": puts})


# A function that writes a value to a key of a keyspace. It returns the process, if one is still writing.
Writer = Callable[[Store, str, str, str], subprocess.Popen[bytes] | None]


@dataclass
class Side:
    """One product in one row. Its command writes a line to `pipe`, and `file` must then have the new value."""

    folder: Path
    write: Callable[[str], subprocess.Popen[bytes] | None]
    file: Path | None = None
    # The only key that the template reads. Without one, it lists all keys.
    key: str | None = None
    to_command_ms: list[float] = field(default_factory=list)
    to_return_ms: list[float] = field(default_factory=list)

    def __post_init__(self) -> None:
        os.mkfifo(self.folder / "pipe")
        self.pipe = os.open(self.folder / "pipe", os.O_RDWR | os.O_NONBLOCK)

    @property
    def command(self) -> str:
        return f"echo >{self.folder}/pipe"

    def discard_lines(self) -> None:
        with contextlib.suppress(BlockingIOError):
            os.read(self.pipe, 1 << 16)

    def has_line(self, seconds: float) -> bool:
        return bool(select.select([self.pipe], [], [], seconds)[0])

    def await_watch(self) -> None:
        """Write until a command runs, because only that shows that the watch has begun."""
        wait_for(lambda: self.write("first") or self.has_line(0.2), f"the watch of {self.folder.name} has begun", timeout=10)

    def measure(self, value: str) -> None:
        self.discard_lines()
        began = time.perf_counter()
        writer = self.write(value)
        assert self.has_line(TIMEOUT), f"no command has run in {self.folder}"
        self.to_command_ms.append(1000 * (time.perf_counter() - began))
        rendered = self.file.read_text() if self.file else value

        if writer:
            assert writer.wait() == 0, f"the write has failed in {self.folder}"
            self.to_return_ms.append(1000 * (time.perf_counter() - began))
        assert value in rendered, f"{self.file} lacked the new value when the command ran"


class Bench:
    def __init__(self, args: argparse.Namespace, processes: Processes) -> None:
        self.args = args
        self.processes = processes
        self.ours = self.start_oxetcd()
        self.theirs = self.start_etcd()

    def start_oxetcd(self) -> Store:
        port, peer_port = free_ports(2)
        folder = self.processes.folder
        options = ["-name", "m", "-data-dir", folder / "ours", "-unix-socket", folder / "ours.sock", "-config="]
        options += ["-addr", f"127.0.0.1:{port}", "-peer-addr", f"127.0.0.1:{peer_port}"]
        self.processes.start("ours", self.args.programs / "etcd", *options)
        return Store(port, [self.args.programs / "etcdctl", "-C", f"unix://{folder}/ours.sock"])

    def start_etcd(self) -> Store:
        client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
        options = ["--data-dir", self.processes.folder / "theirs", "--log-level", "error"]
        options += ["--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer]
        self.processes.start("theirs", self.args.etcd35, *options)
        return Store(int(client.rsplit(":", 1)[1]), [self.args.etcdctl35, "--endpoints", client])

    def make_folder(self, name: str) -> Path:
        folder = self.processes.folder / name
        folder.mkdir(0o755)
        return folder

    def start_hook(self, side: Side, api: str, prefix: str) -> None:
        hook: dict[str, object] = {"api": api, "key": prefix, "recursive": True, "command": side.command}
        if side.file:
            template = f"{{% for node in tree('{prefix}') %}}{{{{ node.key }}}}={{{{ node.value }}}}\n{{% endfor %}}"
            if side.key:
                template = f"{{{{ get('{side.key}') }}}}"
            hook["templates"] = [{"dest": str(side.file), "inline": template}]

        hooks = side.folder / "hooks.d"
        hooks.mkdir(0o755)
        (hooks / f"{side.folder.name}.yaml").write_text(json.dumps(hook))
        command = ["hook", "run", "--all", "--dir", hooks, "--state-dir", side.folder / "state"]
        self.processes.start(side.folder.name, *self.ours.etcdctl, *command)

    def start_confd(self, side: Side, _api: str, prefix: str) -> None:
        for name in ("conf.d", "templates"):
            (side.folder / name).mkdir()
        resource = f'[template]\nsrc = "file.tmpl"\ndest = "{side.file}"\nkeys = ["{prefix}"]\nreload_cmd = "{side.command}"\n'
        (side.folder / "conf.d/file.toml").write_text(resource)
        listing = f'{{{{range gets "{prefix}/*"}}}}{{{{.Key}}}}={{{{.Value}}}}\n{{{{end}}}}'
        (side.folder / "templates/file.tmpl").write_text(f'{{{{getv "{side.key}"}}}}' if side.key else listing)

        options = ["-confdir", side.folder, "-backend", "etcdv3", "-node", self.theirs.url, "-watch", "-log-level", "error"]
        self.processes.start(side.folder.name, self.args.confd, *options)

    def add_files(self, name: str, api: str, count: int, write: Writer) -> list[Side]:
        """Return a hook and a confd that each render `count` keys, of which `write` changes one. confd speaks only v3."""
        prefix = f"/{name}"

        def add(product: str, store: Store, keyspace: str, start: Callable[[Side, str, str], None]) -> Side:
            folder = self.make_folder(f"{name}-{product}")
            file = folder / "file"
            side = Side(folder, partial(write, store, keyspace, f"{prefix}/k0"), file, f"{prefix}/k0" if count == 1 else None)
            store.fill(keyspace, prefix, count)
            store.put(keyspace, f"{prefix}/k0", "first", expires=count > 1)
            start(side, keyspace, prefix)
            wait_for(file.exists, f"{folder.name} has rendered its file")
            return side

        return [add("ours", self.ours, api, self.start_hook), add("confd", self.theirs, "v3", self.start_confd)]

    def add_expiring(self, api: str, count: int) -> list[Side]:
        return self.add_files(f"expiring-{api}-{count}", api, count, partial(Store.put, expires=True))

    def add_set(self, *flags: str) -> list[Side]:
        def write(store: Store, _api: str, key: str, value: str) -> subprocess.Popen[bytes]:
            command = ["set", key, value, *flags] if store is self.ours else ["put", key, value]
            return subprocess.Popen([*store.etcdctl, *command], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

        return self.add_files("".join(["set", *flags]), "v2", 1, write)

    def add_event(self) -> list[Side]:
        ours = Side(self.make_folder("event-ours"), lambda value: self.ours.put("v3", "/event/k0", value))
        self.start_hook(ours, "v3", "/event")
        theirs = Side(self.make_folder("event-etcdctl"), lambda value: self.theirs.put("v3", "/event/k0", value))
        self.processes.start("event-etcdctl", *self.theirs.etcdctl, "watch", "--prefix", "/event", "--", "sh", "-c", theirs.command)

        ours.await_watch()
        theirs.await_watch()
        return [ours, theirs]


def format_row(title: str, ours: list[float], theirs: list[float]) -> list[str]:
    ratio = statistics.median(ours) / statistics.median(theirs)
    return [title, median_with_spread(ours), median_with_spread(theirs), f"{ratio:.2f}"]


def measure(args: argparse.Namespace, rounds: int, largest: int, only: str = "") -> str:
    """Return the table. The rows and the products take turns, because the speed of a machine varies."""
    with tempfile.TemporaryDirectory(dir=args.dir) as folder, Processes(Path(folder).resolve()) as processes:
        bench = Bench(args, processes)
        starts: dict[str, Callable[[], list[Side]]] = {
            f"an expiring {api} key, to the command of a file with {count:,} keys; confd": partial(bench.add_expiring, api, count)
            for count in (10, largest)
            for api in ("v2", "v3")
        }
        starts["a key, to the command of an event hook; `etcdctl watch`"] = bench.add_event
        starts["a plain `set`, to the command of a hook that reads one key; etcd's `put` and confd"] = bench.add_set
        starts[AWAITED] = partial(bench.add_set, "--wait")
        rows = {title: start() for title, start in starts.items() if only in title}

        for number in range(rounds):
            time.sleep(ROUND_PAUSE)
            for sides in rows.values():
                for side in sides[:: -1 if number % 2 else 1]:
                    side.measure(f"value{number}x")
                    time.sleep(WRITE_PAUSE)

    lines = [format_row(title, ours.to_command_ms, theirs.to_command_ms) for title, (ours, theirs) in rows.items()]
    if waited := rows.get(AWAITED):
        lines.append(format_row("the same, until `set --wait` has returned", waited[0].to_return_ms, waited[1].to_command_ms))
    return table(["from the start of the write; the peer", "oxetcd, ms", "the peer, ms", "× the peer"], lines)


def add_peers(parser: argparse.ArgumentParser) -> None:
    tools = ROOT / "target/v3-tools/upstream35/usr/bin"
    parser.add_argument("--confd", default="confd", metavar="FILE", help="the program of confd")
    parser.add_argument("--etcd35", default=tools / "etcd", metavar="FILE", help="etcd 3.5, for the v3 API")
    parser.add_argument("--etcdctl35", default=tools / "etcdctl", metavar="FILE", help="its etcdctl")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--programs", type=Path, default=ROOT / "target/release", help="folder with the programs of oxetcd")
    parser.add_argument("--dir", type=Path, default=ROOT / "target", help="folder for the data directories")
    parser.add_argument("--rounds", type=int, default=15, help="writes for each figure")
    parser.add_argument("--keys", type=int, default=10_000, help="keys in the largest file")
    parser.add_argument("--only", default="", metavar="TEXT", help="measure only the rows whose title has this text")
    add_peers(parser)
    args = parse(parser)
    print(measure(args, args.rounds, args.keys, args.only))


if __name__ == "__main__":
    main()
