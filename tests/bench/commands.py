#!/usr/bin/env -S python3 -B
"""Measures how long `set --wait` takes to run a command on all hosts and to print its output, beside `ansible -m command`.

Needs root, iproute2 and an idle machine. Each host is a worker in a network namespace of its own, and the three members
sync their logs. Ansible runs its module locally for each host, so it is spared SSH. Exits with 1 if oxetcd needs more
than a tenth of Ansible's time.
"""

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from fixture.namespaces import enter_private_network
from fixture.processes import Processes, wait_for
from fleets.machine import Machine, become_router
from fleets.oxetcd import OxetcdSite, try_get
from options import describe_run, parse, prepare_parser
from tables import median_with_spread, table

KEY = "/config/run/greet"
GREETING = "greeting-from-a-host"
COMMAND = ["/bin/echo", GREETING]
RATIO_MAX = 0.1


def start_fleet(args: argparse.Namespace, processes: Processes) -> list[str | Path]:
    """Start the hosts with their hook, and return the command that runs it on all of them."""
    options = ["-peer-election-timeout", args.election_timeout] if args.election_timeout else []
    site = OxetcdSite(processes, args.programs.resolve(), ["v2"], options)
    for number in range(args.hosts):
        host = Machine(processes, f"w{number:04}")
        site.start_worker(host)
        site.start_hooks(host, {"greet": {"key": KEY, "command": COMMAND}})

    member = site.servers[0]

    def are_all_ready() -> bool:
        hooks = [hook for host in try_get(member, "/v2/fleet").get("hosts", []) for hook in host.get("hooks", [])]
        return [hook["state"] for hook in hooks] == ["up to date"] * args.hosts

    wait_for(are_all_ready, "all hooks are up to date")
    return [args.programs / "etcdctl", "-C", f"unix://{member.folder}/socket", "set", "--wait", KEY]


def prepare_ansible(args: argparse.Namespace, folder: Path) -> list[str | Path]:
    """Write an inventory, and return the command with which Ansible does the same."""
    inventory = folder / "inventory"
    variables = f"ansible_connection=local ansible_pipelining=true ansible_python_interpreter={sys.executable}"
    inventory.write_text("".join(f"w{number:04} {variables}\n" for number in range(args.hosts)))
    return [args.ansible, "all", "-i", inventory, "--forks", str(args.hosts), "-m", "command", "-a", " ".join(COMMAND)]


def time_ms(command: list[str | Path], hosts: int, folder: Path) -> float:
    """Return the time until a command has returned with the output of each host."""
    environment = os.environ | {"ANSIBLE_HOME": str(folder), "ANSIBLE_REMOTE_TMP": str(folder), "LC_ALL": "C.UTF-8"}
    began = time.perf_counter()
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, env=environment, check=False)
    elapsed = time.perf_counter() - began

    assert (done.returncode, done.stdout.count(GREETING)) == (0, hosts), done.stdout + done.stderr
    return 1000 * elapsed


def measure(args: argparse.Namespace) -> tuple[list[float], list[float]]:
    """Return the times of oxetcd and those of Ansible, in milliseconds. They alternate, after one round to warm up."""
    with (
        tempfile.TemporaryDirectory(dir=args.dir) as name,
        enter_private_network(),
        Processes(Path(name).resolve()) as processes,
    ):
        become_router()
        write = start_fleet(args, processes)
        ansible = prepare_ansible(args, processes.folder)

        ours, theirs = [], []
        for number in range(args.rounds + 1):
            ours.append(time_ms([*write, str(number)], args.hosts, processes.folder))
            theirs.append(time_ms(ansible, args.hosts, processes.folder))
    return ours[1:], theirs[1:]


def to_ratio(ours: list[float], theirs: list[float]) -> float:
    return statistics.median(ours) / statistics.median(theirs)


def format_table(hosts: int, ours: list[float], theirs: list[float]) -> str:
    title = f"`set --wait` of an event hook on {hosts} hosts, until it has returned"
    row = [title, median_with_spread(ours), median_with_spread(theirs), f"{to_ratio(ours, theirs):.3f}"]
    return table(["measurement", "oxetcd, ms", "`ansible -m command`, ms", "ratio"], [row])


def main() -> int:
    parser = prepare_parser(__doc__)
    add = parser.add_argument
    add("--ansible", default=shutil.which("ansible") or "ansible", metavar="FILE", help="the program `ansible`")
    add("--hosts", type=int, default=30, help="number of hosts")
    add("--rounds", type=int, default=7, help="number of measurements of each tool")
    add("--election-timeout", help="-peer-election-timeout, for a busy machine")
    args = parse(parser)

    ours, theirs = measure(args)
    print(f"{format_table(args.hosts, ours, theirs)}\n\n{describe_run(args)}")
    return int(to_ratio(ours, theirs) > RATIO_MAX)


if __name__ == "__main__":
    sys.exit(main())
