"""Hooks, announcers, locks and exports beside upstream's etcd. Most of its forms here have no usable JSON gateway."""

import contextlib
import hashlib
import json
import signal
import subprocess

import pytest
from fixture.foreign_etcd import FORMS, USER, ForeignEtcd
from fixture.member_process import MemberProcess
from fixture.processes import TIMEOUT, pause, run, wait_for

LISTING = "{% for key in ('a', 'b', 'c') %}{{ key }}={{ get('/app/' ~ key, '-') }} {% endfor %}"


class Host:
    """A host with only our client."""

    def __init__(self, programs, processes, etcd):
        self.processes, self.folder = processes, processes.folder
        self.etcdctl = [programs / "etcdctl", *etcd.list_client_options()]
        (self.folder / "hooks.d").mkdir(0o755)

    def add_hook(self, name, **settings):
        file = self.folder / f"hooks.d/{name}.yaml"
        file.write_text(json.dumps({"api": "v3", **settings}))
        file.chmod(0o644)

    def add_state_hook(self, name, key, template):
        self.add_hook(name, key=key, templates=[{"dest": str(self.folder / name), "inline": template}])

    def start(self, name, *arguments):
        return self.processes.start(name, *self.etcdctl, *arguments)

    def start_hooks(self):
        return self.start("hooks", "hook", "run", "--all", "--dir", "hooks.d", "--state-dir", "state")

    def ctl(self, *arguments, status=0):
        return run(*self.etcdctl, *arguments, status=status)

    def read(self, name):
        with contextlib.suppress(FileNotFoundError):
            return (self.folder / name).read_text().strip()
        return ""

    def read_status(self):
        """Return the status of the hooks, which is empty before their start."""
        command = [*self.etcdctl, "hook", "status", "--state-dir", self.folder / "state"]
        return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False).stdout

    def wait_until_said(self, name, text):
        wait_for(lambda: text in self.processes.read_log(name), f"{name} says {text}")


@pytest.fixture
def start_form(upstream33, upstream, upstream35, processes):
    versions = {"3.3": upstream33, "3.4": upstream, "3.5": upstream35}
    return lambda form: ForeignEtcd(form, versions[FORMS[form]], upstream35 / "etcdctl", processes).start()


@contextlib.contextmanager
def paused(*clients):
    for client in clients:
        pause(client)
    yield
    for client in clients:
        client.send_signal(signal.SIGCONT)


@pytest.mark.parametrize("form", FORMS)
def test_hooks_and_an_announcer_survive_a_restart_an_expired_token_and_a_compaction(form, start_form, programs, processes):
    etcd = start_form(form)
    etcd.enable_access_control()
    host = Host(programs, processes, etcd)
    host.add_state_hook("rendered", "/app", LISTING)
    record = f'echo "$ETCD_WATCH_KEY=$ETCD_WATCH_VALUE" >>{host.folder}/events'
    host.add_hook("events", key="/app", recursive=True, command=record)
    clients = [host.start_hooks(), host.start("announcer", "announce", "--api", "v3", "--ttl", "600", "/services/web", "up")]

    def read_announcement():
        return json.loads(etcd.ctl("get", "/services/web", "-w", "json")).get("kvs")

    def expect(listing, event):
        wait_for(lambda: host.read("rendered") == listing, f"the file has {listing}")
        wait_for(lambda: event in host.read("events").splitlines(), f"the event hook gets {event}")

        # The next renewal is minutes away, so only the announcer's watch can bring the key back.
        [announced] = wait_for(read_announcement, "the service is announced")
        etcd.ctl("lease", "revoke", f"{announced['lease']:x}")
        wait_for(read_announcement, "the service is announced again")

    wait_for(lambda: "2 up to date" in host.read_status(), "the hooks watch")
    etcd.ctl("put", "/app/a", "1")
    expect("a=1 b=- c=-", "/app/a=1")

    etcd.restart()
    etcd.ctl("put", "/app/b", "2")
    expect("a=1 b=2 c=-", "/app/b=2")

    with paused(*clients):
        refusals = etcd.count_invalid_tokens()
        etcd.expire_tokens()
    etcd.ctl("put", "/app/a", "3")
    expect("a=3 b=2 c=-", "/app/a=3")
    assert etcd.count_invalid_tokens() > refusals or not etcd.has_login

    # The restart ends the watches, so that they miss these changes.
    with paused(*clients):
        etcd.restart(with_proxy=True)
        etcd.ctl("del", "/app/b")
        etcd.ctl("put", "/app/c", "4")
        etcd.ctl("put", "/other", "5")
        etcd.compact()
    expect("a=3 b=- c=4", "/app/c=4")

    assert sorted(host.read("events").splitlines()) == ["/app/a=1", "/app/a=3", "/app/b=", "/app/b=2", "/app/c=4"]
    for client in clients:
        client.terminate()
        assert client.wait(TIMEOUT) == 0
    assert not read_announcement()


@pytest.mark.parametrize("form", FORMS)
def test_commands_need_only_grpc(form, start_form, programs, processes):
    etcd = start_form(form)
    etcd.enable_access_control()
    host = Host(programs, processes, etcd)
    host.ctl("v3", "put", "/app/a", "1")
    assert host.ctl("v3", "lock", "/job", "echo", "locked") == "locked\n"

    file = host.folder / "keys.json"
    host.ctl("export", "--prefix", "/app", file)
    assert json.loads(file.read_text())["v3"]["keys"] == [{"key": "/app/a", "value": "1"}]
    etcd.ctl("del", "/app/a")
    host.ctl("import", file)
    assert etcd.ctl("get", "/app/a") == "/app/a\n1\n"

    check = ["hook", "check", "--dir", host.folder / "hooks.d", "--state-dir", host.folder / "state"]
    host.add_hook("turns", key="/app", once=True, command="true", verify="true", rollout={"at-once": 1})
    host.ctl(*check)


@pytest.mark.parametrize("form", ["3.3", "grpc-proxy"])
def test_a_prefix_of_50_mb_is_read_whole(form, start_form, programs, processes):
    etcd = start_form(form)
    values = {f"/big/{number:04}": hashlib.sha256(bytes(number)).hexdigest() * 160 for number in range(5000)}
    puts = [f"put {key} {value}\n" for key, value in values.items()]
    for first in range(0, len(puts), 125):
        etcd.ctl("txn", stdin="\n" + "".join(puts[first:first + 125]) + "\n\n")

    host = Host(programs, processes, etcd)
    host.add_state_hook("sizes", "/big", "{% for n in range(5000) %}{{ get('/big/%04d' | format(n))[-8:] }} {% endfor %}")
    host.start_hooks()
    assert wait_for(lambda: host.read("sizes"), "the file is rendered").split() == [value[-8:] for value in values.values()]

    exported = json.loads(host.ctl("export", "--prefix", "/big"))["v3"]["keys"]
    assert {entry["key"]: entry["value"] for entry in exported} == values


def test_the_grant_that_a_denied_hook_advises_works_without_v2(start_form, programs, processes):
    etcd = start_form("common-name")
    etcd.enable_access_control()
    etcd.ctl("put", "app/a", "1")
    host = Host(programs, processes, etcd)
    host.add_state_hook("rendered", "app", "{{ get('app/a') }}")
    host.start_hooks()

    advice = "v3 role grant-permission ROLE read app/ --prefix"
    host.wait_until_said("hooks", advice)
    run(programs / "etcdctl", "--endpoints", etcd.url, *etcd.list_tls_options("root"), *advice.replace("ROLE", USER).split())
    wait_for(lambda: host.read("rendered") == "1", "the file is rendered")


def test_a_key_that_is_meant_as_a_prefix_is_reported(start_form, programs, processes):
    etcd = start_form("config-file")
    host = Host(programs, processes, etcd)
    host.add_hook("dash", key="app/node-", command="true")
    host.add_hook("word", key="/db/shard", recursive=True, command="true")
    # These two have neighbours, and are right.
    host.add_hook("directory", key="/services/web", recursive=True, command="true")
    host.add_hook("single", key="/flag", command="true")
    host.start_hooks()

    for key in "/services/web2/h1", "/flag2", "/db/shard1", "app/node-1":
        etcd.ctl("put", key, "1")
    warnings = [
        '"app/node-" is a path and not a prefix, so keys such as "app/node-1" are not watched; if they are meant, watch "app/"',
        '"/db/shard" is a path and not a prefix, so keys such as "/db/shard1" are not watched; if they are meant, watch "/db/"',
    ]
    for warning in warnings:
        host.wait_until_said("hooks", warning)
        wait_for(lambda warning=warning: warning in host.read_status(), "the status has the warning")

    checking = host.start("check", "hook", "check", "--dir", "hooks.d", "--state-dir", "state")
    assert checking.wait(TIMEOUT) == 0
    assert processes.read_log("check").count("not a prefix") == len(warnings)

    # Follow the advice.
    host.add_hook("dash", key="app/", recursive=True, command=f"echo $ETCD_WATCH_KEY >{host.folder}/events")
    wait_for(lambda: etcd.ctl("put", "app/node-1", "2") and host.read("events") == "app/node-1", "the hook runs")


def test_the_renewals_of_a_v2_announcer_wake_no_watcher(start_form, programs, processes):
    etcd = start_form("3.3")
    member = MemberProcess("m", etcd.client_port, etcd.peer_port)
    ours = [programs / "etcdctl", "--endpoints", etcd.url]
    processes.start("announcer", *ours, "announce", "--ttl", "6", "/services/web", "up")
    wait_for(lambda: "announcing" in processes.read_log("announcer"), "the service is announced")

    def read_node():
        return member.request("GET", "/v2/keys/services/web")[1]["node"]

    first = read_node()
    wait_for(lambda: read_node()["modifiedIndex"] >= first["modifiedIndex"] + 2, "it is renewed twice")
    assert (read_node()["value"], read_node()["createdIndex"]) == ("up", first["createdIndex"])

    run(*ours, "set", "/services/other", "1")
    _, event = member.request("GET", f"/v2/keys/services?wait=true&recursive=true&waitIndex={first['modifiedIndex'] + 1}")
    assert event["node"]["key"] == "/services/other"
