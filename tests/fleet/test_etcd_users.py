"""What a user of etcd 3 types on the cluster of the guide `three-hosts`, whose documents give the options. Needs root."""

import json
import re
import shlex
import subprocess
from pathlib import Path

import pytest
import yaml
from fixture.fleet import write_private
from fixture.manual import ROOT, guide_block
from fixture.namespaces import NamespaceHost, enter_private_network
from fixture.processes import TIMEOUT, run, wait_for

TUTORIAL = Path(ROOT, "tests/fixture/etcd-tutorial.sh")
AS_ETCD = ["env", "ETCDCTL_API=3", "etcdctl"]
AS_NOBODY = ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", "env", "--chdir=/"]


def read_coreos(block, name, address):
    """Return the section `coreos` of a document in the guide, as the host with that name and address reads it."""
    text = "\n".join(guide_block(f"three-hosts/{block}", {"$hostname": name, "$private_ipv4": address}).lines)
    [file] = yaml.safe_load(text)["write_files"]
    return yaml.safe_load(file["content"])["coreos"]


class GuideHost(NamespaceHost):
    def __init__(self, processes, programs, number):
        self.address = f"10.0.0.{number}"
        super().__init__(processes, programs, f"h{number}", self.address)
        self.run("mkdir", "-p", "/run/etcd", "/etc/etcd/hooks.d", "/etc/credstore")

    def start(self, coreos, *files):
        """Start the daemon and the hook service, as their units would."""
        options = {name: value for name, value in coreos["etcd"].items() if name not in ("secret", "join-token")}
        options["peers"] = ",".join(options["peers"])
        flags = [f"-{name}={value}" for name, value in options.items()]
        own = ["-data-dir=/var/lib/member", "-unix-socket=/run/etcd/client.sock", "-peer-election-timeout=3000"]
        self.daemon = self.processes.start(f"{self.name}-etcd", *self.enter, "etcd", *flags, *own, *files)

        write_private(self.root / "etc/etcd/hooks.d/hooks-from", json.dumps({"prefixes": coreos["hooks-from"]}))
        self.processes.start(f"{self.name}-hooks", *self.enter, "etcdctl", "hook", "run", "--all")

    def attempt(self, *command):
        return subprocess.run([*self.enter, *command], capture_output=True, text=True, timeout=TIMEOUT, check=False)

    def follow(self, block):
        return guide_block(f"three-hosts/{block}").run(shell=[*self.enter, "bash"], timeout=4 * TIMEOUT)

    def has_motd(self, text):
        file = self.root / "etc/motd"
        return file.exists() and file.read_text() == f"{text}\n"


def start_members(programs, processes):
    secret = run(programs / "etcdctl", "secret", "new")
    members = [GuideHost(processes, programs, number) for number in (1, 2, 3)]
    for member in members:
        coreos = read_coreos("user-data", member.name, member.address)
        roles = write_private(processes.folder / f"{member.name}.roles", json.dumps(coreos["etcd-roles"]))
        write_private(member.root / "etc/credstore/etcd.peer-secret", secret)
        member.start(coreos, "-peer-secret-file=/etc/credstore/etcd.peer-secret", f"-roles-file={roles}")

    for member in members:
        wait_for(lambda member=member: member.attempt("etcdctl", "cluster-health").stdout.count(" healthy ") == 3, "three members serve")
    return members


@pytest.fixture(scope="module")
def hosts(programs, shared_processes):
    """Three members, and then a worker."""
    with enter_private_network("10.0.0.254"):
        members = start_members(programs, shared_processes)
        first = members[0]
        first.follow("worker")
        first.follow("token")
        token = re.search('join-token: "(.*)"', (shared_processes.folder / "worker.yaml").read_text())[1]

        worker = GuideHost(shared_processes, programs, 4)
        token_file = write_private(shared_processes.folder / "token", token)
        worker.start(read_coreos("worker", worker.name, worker.address), f"-join-token-file={token_file}")
        first.follow("grant")
        wait_for(lambda: worker.attempt(*AS_ETCD, "get", "foo").returncode == 0, "the worker has its role")
        yield [*members, worker]


def test_members_and_the_worker_take_the_hook_from_its_key(hosts):
    first = hosts[0]
    first.follow("hooks")
    first.follow("apply")
    first.run("etcdctl", "set", "/message", "hello")
    # The four hosts take turns, and each holds its turn for the guide's default time.
    wait_for(lambda: all(host.has_motd("hello") for host in hosts), "all hosts have the message", timeout=4 * TIMEOUT)


@pytest.mark.parametrize("position", [0, 3], ids=["member", "worker"])
def test_root_follows_etcds_tutorials_without_further_settings(hosts, position):
    hosts[position].run("bash", TUTORIAL)


@pytest.mark.parametrize("position", [1, 3], ids=["member", "worker"])
@pytest.mark.parametrize("endpoints", ["10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379", "https://10.0.0.3:4001"])
def test_root_may_name_the_members_without_a_certificate(hosts, position, endpoints):
    ctl = [*AS_ETCD, f"--endpoints={endpoints}"]
    assert hosts[position].run(*ctl, "put", "named", endpoints) == "OK\n"
    assert hosts[position].run(*ctl, "get", "named") == f"named\n{endpoints}\n"
    assert hosts[position].run(*ctl, "endpoint", "health").count(" is healthy") == len(endpoints.split(","))


def test_root_on_a_worker_has_only_its_role_at_the_members(hosts):
    for endpoints in [], ["--endpoints=10.0.0.1:2379"]:
        assert "permission denied" in run(*hosts[3].enter, *AS_ETCD, *endpoints, "put", "/hooks/all/a", "b", status=1)


@pytest.mark.parametrize(("command", "stdin", "grants"), [
    ("put One 1", "", ["readwrite One"]),
    ("get Two --prefix", "", ["read Two --prefix"]),
    ("v3 del 'Three a' Three{", "", ["readwrite 'Three a' 'Three{'"]),
    ("lock Four true", "", ["readwrite Four/ --prefix"]),
    ("txn", 'mod("foo") = "0"\nmod("Five") = "0"\n\nput Six 1\n\n\n', ["read Five", "readwrite Six"]),
])
def test_a_refusal_on_a_worker_names_the_grants_that_allow_the_command(hosts, command, stdin, grants):
    def attempt():
        words = [*hosts[3].enter, *AS_ETCD, *shlex.split(command)]
        return subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=TIMEOUT, check=False)

    refused = attempt()
    advice = re.findall("^  (etcdctl .*)", refused.stderr, re.MULTILINE)
    assert refused.returncode != 0 and "permission denied" in refused.stderr
    assert advice == [f"etcdctl role grant-permission worker {grant}" for grant in grants], refused.stderr
    assert ("hooks run as root" in refused.stderr) == any(grant.startswith("readwrite ") for grant in grants)
    assert ("would replace" in refused.stderr) == any(grant.startswith("read ") for grant in grants)

    hosts[0].run("sh", "-ec", "\n".join(advice))
    wait_for(lambda: attempt().returncode == 0, "the worker may run the command")


def test_another_user_gets_no_certificate_and_a_tip(hosts):
    for endpoint in "127.0.0.1:2379", "https://127.0.0.1:2379":
        command = [*AS_NOBODY, *AS_ETCD, f"--endpoints={endpoint}", "--command-timeout=1s", "get", "foo"]
        assert "etcdctl host add" in run(*hosts[0].enter, *command, status=1)


@pytest.mark.parametrize("words", [["endpoint"], ["v3", "endpoint"]])
def test_the_health_of_the_cluster_needs_no_variable(hosts, words):
    assert hosts[0].run("etcdctl", *words, "health", "--cluster").count(":2379 is healthy") == 3


def test_a_client_on_another_host_needs_only_what_host_add_gives(hosts, upstream35):
    hosts[0].follow("v3")
    endpoints = re.search("v3 clients: (.*)", hosts[0].follow("client"))[1]
    files = [f"--cacert={hosts[0].processes.folder}/shop/etcd.ca"]
    files += [f"--{kind}={hosts[0].processes.folder}/shop/etcd.{kind}" for kind in ("cert", "key")]

    assert hosts[3].run(upstream35 / "etcdctl", f"--endpoints={endpoints}", *files, "get", "/app/color") == "/app/color\nblue\n"
    version = hosts[3].run("curl", "-sf", *(word for file in files for word in file.split("=")), f"{endpoints.split(',')[0]}/version")
    assert json.loads(version)["etcdserver"].startswith("3.")


def test_a_get_that_misses_names_the_other_keyspace(hosts):
    first = hosts[0]
    first.run("etcdctl", "set", "/only/v2", "old")
    first.run(*AS_ETCD, "put", "/only/v3", "new")

    for command, key, status, value in (["etcdctl"], "/only/v3", 4, "new"), (AS_ETCD, "/only/v2", 0, "old"):
        missed = first.attempt(*command, "get", key)
        assert (missed.returncode, missed.stdout) == (status, "")
        advice = re.search("hint: .* use '(.*)'", missed.stderr)[1]
        assert first.run(*command[:-1], "sh", "-c", f"{advice} {key}").endswith(f"{value}\n")
        assert "hint" not in first.attempt(*command, "get", "/only/neither").stderr


def test_the_tips_for_put_work(hosts):
    refusal = run(*hosts[0].enter, "etcdctl", "put", "tip", "1", status=1)
    command, setting = re.search("for the command of etcd 3, use '(.*)', or (.*)", refusal).groups()
    assert hosts[0].run("sh", "-ec", f"{command} tip 1; {setting}; etcdctl put tip 2") == "OK\nOK\n"


@pytest.mark.parametrize("position", [0, 3], ids=["member", "worker"])
def test_the_command_of_a_hook_has_the_variable_only_if_it_sets_it(hosts, position):
    host = hosts[position]
    hosts[0].run("etcdctl", "set", "/config/both", "v2")
    hosts[0].run(*AS_ETCD, "put", "/config/both", "v3")

    script = "etcdctl get /config/both; for _ in 1 2 3 4 5; do ETCDCTL_API=3 etcdctl get /config/both --print-value-only; done; echo end"
    name = f"{host.name}-reader"
    host.processes.start(name, *host.enter, *AS_ETCD, "exec-watch", "--initial", "/config/both", "--", "sh", "-c", script)
    wait_for(lambda: "end\n" in host.processes.read_log(name), "the command has run")
    assert "v2\n" + 5 * "v3\n" + "end\n" in host.processes.read_log(name)


def test_a_member_that_is_down_is_not_called_healthy(programs, processes):
    with enter_private_network("10.0.0.254"):
        first, _, last = start_members(programs, processes)
        last.daemon.terminate()
        last.daemon.wait(TIMEOUT)
        wait_for(lambda: first.attempt(*AS_ETCD, "put", "a", "b").returncode == 0, "the others have a leader")
        checked = first.attempt(*AS_ETCD, "endpoint", "health", "--cluster")

    assert checked.returncode == 1 and checked.stdout.count(" is healthy") == 2
    assert "https://10.0.0.3:2379 is unhealthy" in checked.stderr


def test_any_user_reaches_a_member_without_a_v3_address(programs, processes):
    with enter_private_network():
        host = NamespaceHost(processes, programs, "alone")
        processes.start("etcd", *host.enter, "etcd", "-data-dir=/var/lib/member")
        wait_for(lambda: "serving clients" in processes.read_log("etcd"), "the member serves")
        assert host.run(*AS_NOBODY, *AS_ETCD, "put", "a", "b") == "OK\n"
