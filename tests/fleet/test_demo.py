"""`etcdctl demo`, as an ordinary user on a host that has only loopback. Needs root."""

import contextlib
import os
import pty
import re
import select
import shutil
import signal
import subprocess
import urllib.request
from pathlib import Path

import pytest
from fixture.manual import guide_block
from fixture.namespaces import NamespaceHost, enter_private_network
from fixture.processes import TIMEOUT, run, wait_for

AS_NOBODY = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]
SUCCESS = "All five steps had the expected result."


class Laptop(NamespaceHost):
    """A host whose user has /run/home as home, working and temporary directory."""

    def __init__(self, processes, programs):
        super().__init__(processes, programs, "laptop")
        self.run("install", "-d", "-o", "65534", "/run/home")
        variables = ["HOME=/run/home", "TMPDIR=/run/home", "PATH=/run/broken:/run/programs:/usr/bin"]
        self.as_user = [*self.enter, *AS_NOBODY, "env", "--default-signal", "--chdir=/run/home", *variables]

    def write(self, path, text):
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(0o755)

    def start_demo(self, **options):
        options = {"stdout": subprocess.PIPE, "text": True, **options}
        return self.processes.start("demo", *self.as_user, "etcdctl", "demo", **options)

    def start_demo_on_terminal(self):
        """Return the process, and the other end of its terminal."""
        keyboard, terminal = pty.openpty()
        command = ["setsid", "--ctty", *self.as_user, "etcdctl", "demo"]
        demo = self.processes.start("demo", *command, stdin=terminal, stdout=terminal)
        os.close(terminal)
        return demo, keyboard

    def list_leftovers(self):
        """Return the user's files and processes."""
        found = list((self.root / "run/home").iterdir())
        namespace = (self.root.parent / "ns/mnt").readlink()
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if (process / "ns/mnt").readlink() == namespace and process.stat().st_uid == 65534:
                    found.append((process / "cmdline").read_text())
        return found


@pytest.fixture
def laptop(processes, programs):
    with enter_private_network():
        yield Laptop(processes, programs)


def read_until(stream, text):
    printed = ""
    while text not in printed:
        line = stream.readline()
        assert line, f"the output ended before {text!r}:\n{printed}"
        printed += line
    return printed


def test_the_demo_ignores_the_etcd_and_the_settings_of_its_host(laptop, processes):
    laptop.run("mkdir", "/run/etcd")
    processes.start("etcd", *laptop.enter, "etcd", "-unix-socket=/run/etcd/client.sock", "-unix-socket-mode=0666")
    wait_for(lambda: "became leader" in processes.read_log("etcd"), "the host's own etcd leads")
    for name in "etcd.conf", "client.conf", "default-api", "hooks.d/hooks-from":
        laptop.write(f"/etc/etcd/{name}", "not valid\n")
    # The demo's directory is inside this site.
    laptop.write("/run/site.yaml", "name: production\nmembers: {n1: 127.0.0.1}\ngroups: {web: {hosts: [n1]}}\n")
    variables = [
        "ETCD_NAME=other", "ETCD_TLS=managed", "ETCDCTL_API=3", "ETCDCTL_PEERS=127.0.0.1:4001", "ETCDCTL_USERNAME=alice",
        "ETCDCTL_CERT_FILE=/missing", "ETCDCTL_TIMEOUT=never", "http_proxy=http://127.0.0.1:9", "ALL_PROXY=http://127.0.0.1:9",
    ]

    printed = guide_block("one-host/demo").run(shell=[*laptop.as_user, *variables, "bash"], setup="umask 0", timeout=2 * TIMEOUT)

    loads = re.findall(r"(n\d) loads port = (\w+)", printed)
    assert sorted(loads[3:6]) == [("n1", "8081"), ("n2", "8081"), ("n3", "8081")]
    canary = loads[6][0]
    assert loads[6:] == [(canary, "oops"), (canary, "8081")]
    members = re.findall(r"^  (?:NAME|n\d)  +\w.*", printed, re.MULTILINE)
    assert len(members) == 8 and max(map(len, members)) <= 80, members
    assert "warning" not in printed and "Press" not in printed
    assert laptop.list_leftovers() == []

    laptop.run("rm", "-r", "/etc/etcd")
    assert laptop.run("etcdctl", "ls") == ""


def test_on_a_terminal_the_demo_pauses_and_ends_with_what_to_try(laptop):
    demo, keyboard = laptop.start_demo_on_terminal()

    with open(keyboard) as screen:
        for topic in "== 1.", "== 2.", "hook run", "== 3.", "== 4.", "loads port = oops", "== 5.":
            assert topic in read_until(screen, "Press Enter")
            assert not select.select([keyboard], [], [], 0.5)[0], "the demo went on by itself"
            os.write(keyboard, b"\n")

        invitation = read_until(screen, "Press Ctrl-C").split(SUCCESS)[1]
        assert len(invitation.splitlines()) < 24 and max(map(len, invitation.splitlines())) <= 80
        guides = re.findall(r"docs/\S+", invitation)
        assert len(guides) == 3 and all((Path(__file__).parents[2] / guide).is_file() for guide in guides)

        with urllib.request.urlopen(re.search(r"http://\S+", invitation)[0], timeout=TIMEOUT) as page:
            assert b"<title>oxetcd</title>" in page.read()
        commands = "\n".join(re.findall(r"^  (.*)", invitation, re.MULTILINE))
        assert "port = 9090\n" * 3 in run(*laptop.as_user, "ETCDCTL_PEERS=127.0.0.1:9", "sh", "-ec", commands)

        os.write(keyboard, b"\x03")
        assert demo.wait(TIMEOUT) == 0
    assert laptop.list_leftovers() == []


def test_ctrl_c_ends_a_pause(laptop):
    demo, keyboard = laptop.start_demo_on_terminal()

    with open(keyboard) as screen:
        read_until(screen, "Press Enter")
        os.write(keyboard, b"\x03")
        assert demo.wait(TIMEOUT) == 128 + signal.SIGINT
    assert laptop.list_leftovers() == []


@pytest.mark.parametrize(("status", "complaint"), [(1, "should exit with 0"), (0, "should exit with 5")])
def test_the_demo_fails_if_its_hook_rejects_or_accepts_every_value(laptop, status, complaint):
    laptop.write("/run/broken/grep", f"#!/bin/sh\nexit {status}\n")
    demo = laptop.start_demo()

    assert SUCCESS not in demo.communicate(timeout=2 * TIMEOUT)[0]
    assert demo.returncode == 5
    assert complaint in laptop.processes.read_log("demo")
    assert laptop.list_leftovers() == []


@pytest.mark.parametrize(("number", "moment"), [
    (signal.SIGINT, ": changing"),
    (signal.SIGTERM, "hook run"),
    (signal.SIGHUP, "== 1."),
    (signal.SIGPIPE, "rollout wait"),
])
def test_an_interrupted_demo_leaves_nothing(laptop, number, moment):
    demo = laptop.start_demo()
    with demo.stdout:
        read_until(demo.stdout, moment)
        assert laptop.list_leftovers()
        if number == signal.SIGPIPE:
            demo.stdout.close()
        else:
            demo.send_signal(number)
        assert demo.wait(TIMEOUT) == 128 + number

    assert laptop.list_leftovers() == []


def test_a_killed_demo_is_cleaned_up(laptop):
    demo = laptop.start_demo()
    with demo.stdout:
        read_until(demo.stdout, "rollout wait")
        demo.kill()
    wait_for(lambda: not laptop.list_leftovers(), "the files and the processes are gone")


def test_a_missing_requirement_is_named(laptop, programs):
    assert "set TMPDIR" in run(*laptop.as_user, "TMPDIR=/run", "etcdctl", "demo", status=1)
    assert "needs the loopback interface" in run("unshare", "--net", *laptop.as_user, "etcdctl", "demo", status=1)

    shutil.copy(programs / "etcdctl", laptop.root / "run")
    assert "needs /run/etcd, which is missing" in run(*laptop.as_user, "/run/etcdctl", "demo", status=1)
    assert laptop.list_leftovers() == []
