"""commands.py [PATTERN]: run the rows of commands.txt that match, on the hosts of the case `commands`.

Prints each cell that is wrong, and the number of cells. The top of commands.txt has the rules.
"""

import contextlib
import functools
import os
import re
import stat
import subprocess
import sys
import zlib
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from fnmatch import fnmatch
from pathlib import Path

COLUMNS = {"nothing": "h9", "plain": "h7", "member": "h2", "worker": "h4", "other": "h5", "debian": "h8"}
# Columns of one cluster take turns, so that one of its backends always serves.
LANES = [["member", "worker"], ["nothing"], ["plain"], ["other"], ["debian"]]
LAPTOP = "h6"
CELL = re.compile(r"\(?(harmless|refused|explicit)\)?")

# The files that a host writes by itself, while etcd is stopped and while it runs.
VOLATILE = ["/var/log/*", "/var/cache*", "/var/lib/systemd/*", "/var/lib/etcd/lock"]
VOLATILE += ["/var/tmp/systemd-private-*", "/tmp/systemd-private-*"]
VOLATILE += [f"/var/lib/etcd-hooks/{name}" for name in ("*.status", "*.rendered", "*.paths", ".oxetcd-*")]
VOLATILE_WITH_ETCD = ["/var/lib/etcd/statuses*", "/var/lib/etcd*/wal/*", "/var/lib/etcd/default/member/snap/db"]
UNITS = ["etcd.service", "etcd-hooks.service", "app.service", "shop.service", "etcd-announce@*"]
LARGE_BYTES = 1 << 20


class BrokenHost(Exception):
    """A host does not work before or after a cell."""


@dataclass
class Row:
    cells: dict[str, str]
    command: str
    notes: dict[str, str] = field(default_factory=dict)


def read_rows():
    rows = []
    table, _, _ = Path(__file__).with_suffix(".txt").read_text().partition("\n[")
    for line in table.splitlines():
        if line.startswith(" "):
            name, text = line.strip().split(": ", 1)
            assert name in ("on", "stopped", "before", "after", "says", "except"), line
            rows[-1].notes[name] = text
        elif line and not line.startswith("#"):
            *cells, command = line.split(None, len(COLUMNS))
            assert all(CELL.fullmatch(cell) for cell in cells), line
            rows.append(Row(dict(zip(COLUMNS, cells, strict=True)), command))
    return rows


def call(function, *arguments):
    """Calls a function of hosts.sh."""
    command = ["bash", "-c", '. tests/system/hosts.sh; "$@"', "-", function, *arguments]
    return subprocess.run(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )


@functools.cache
def compute_checksum(path, _change_time):
    return zlib.crc32(Path(path).read_bytes())


def describe_file(path):
    """Returns the owner, the mode and the content. A large file's modification time stands for its content."""
    found = os.lstat(path)
    if stat.S_ISLNK(found.st_mode):
        content = os.readlink(path)
    elif not stat.S_ISREG(found.st_mode):
        content = None
    elif found.st_size < LARGE_BYTES:
        content = compute_checksum(path, found.st_ctime_ns)
    else:
        content = found.st_mtime_ns
    return found.st_uid, found.st_gid, found.st_mode, content


def describe_tree(root, top=""):
    """Describes each file below `top`, by its path within `root`."""
    found = {}
    for directory, folders, files in os.walk(root + top):
        for name in folders + files:
            with contextlib.suppress(FileNotFoundError):
                found[f"{directory.removeprefix(root)}/{name}"] = describe_file(f"{directory}/{name}")
    return found


class Host:
    def __init__(self, name):
        self.name = name
        self.address = call("host_address", name).stdout.strip()
        self.root = f"/proc/{call('host_init', name).stdout.strip()}/root"
        # The upper layer of the overlay has each file that differs from the image.
        self.changes = f"{os.environ['HOSTS_STATE']}/{name}/upper"

    def run(self, command, place=None):
        # On Debian's etcd, our programs are in /opt.
        setup = f"cd /root; HOST={self.name} ADDRESS={self.address} PATH=/opt/oxetcd/usr/bin:$PATH"
        return call("host_run", place or self.name, "timeout", "300", "bash", "-ec", f"{setup}; {command}")

    def require(self, command, place=None):
        result = self.run(command, place)
        if result.returncode != 0:
            raise BrokenHost(f"{command}: status {result.returncode}: {result.stdout[-600:]}")

    def list_units(self):
        """Returns the invocation ID of each unit that runs."""
        links = describe_tree(self.root, "/run/systemd/units")
        units = {path.partition("invocation:")[2]: link for path, link in links.items()}
        return {unit: link for unit, link in units.items() if matches(unit, UNITS)}

    def inspect(self):
        return describe_tree(self.changes) | describe_tree(self.root, "/run/systemd/system") | self.list_units()


def matches(name, patterns):
    return any(fnmatch(name, pattern) for pattern in patterns)


def judge(row, verdict, result, before, after):
    """Yields what is wrong with the outcome of a cell."""
    is_refused = verdict == "refused"
    if is_refused != (result.returncode != 0):
        yield f"status {result.returncode}"
    elif is_refused and not re.search(row.notes["says"], result.stdout):
        yield "another message"
    if verdict == "explicit":
        return

    ignored = VOLATILE + row.notes.get("except", "").split()
    if "etcd.service" in before:
        ignored += VOLATILE_WITH_ETCD
    names = before.keys() | after.keys() if is_refused else before.keys()
    changed = [name for name in sorted(names) if before.get(name) != after.get(name)]
    changed = [name for name in changed if not matches(name, ignored)]
    if changed:
        yield f"changed {' '.join(changed[:12])}"


def try_cell(host, column, row):
    """Runs a cell, and returns whether it is right. Raises BrokenHost if the host does not work afterwards."""
    place = LAPTOP if row.notes.get("on") == "laptop" else None
    # A host may lack a unit, and one that was not running stays stopped.
    stopped = [unit for unit in row.notes.get("stopped", "").split() if f"{unit}.service" in host.list_units()]
    if "before" in row.notes:
        host.require(row.notes["before"], place)
    if stopped:
        host.require(f"systemctl stop {' '.join(stopped)}")

    before = host.inspect()
    result = host.run(row.command, place)
    faults = list(judge(row, row.cells[column], result, before, host.inspect()))
    if faults:
        said = "".join(f"    {line[:250]}\n" for line in result.stdout.splitlines()[-4:])
        print(f"  {column} is not {row.cells[column]}: {row.command}: {'; '.join(faults)}\n{said}", end="", flush=True)

    if stopped:
        host.require(f"systemctl start {' '.join(stopped)}")
    if "after" in row.notes:
        host.require(row.notes["after"], place)
    host.require("until ./check; do sleep 0.3; done")
    return not faults


def try_lane(columns, rows):
    counts = Counter()
    for column in columns:
        host = Host(COLUMNS[column])
        for row in rows:
            verdict = row.cells[column]
            if verdict.startswith("("):
                counts["not run"] += 1
                continue

            try:
                counts[verdict if try_cell(host, column, row) else "wrong"] += 1
            except BrokenHost as error:
                print(f"  {column} is broken, and its other cells are skipped: {row.command}\n    {error}", flush=True)
                counts["wrong"] += 1
                break
    return counts


def main(pattern=""):
    rows = [row for row in read_rows() if re.search(pattern, row.command)]
    with ThreadPoolExecutor(len(LANES)) as pool:
        counts = sum(pool.map(lambda columns: try_lane(columns, rows), LANES), Counter())

    print(f"  {len(rows)} rows; cells:", ", ".join(f"{count} {name}" for name, count in sorted(counts.items())))
    return 1 if counts["wrong"] or not rows else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
