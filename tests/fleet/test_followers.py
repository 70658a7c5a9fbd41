"""Followers confirm the changes of announcements, at any member. Needs root."""

import json
import signal
import time
from urllib.parse import urlencode

import pytest
from fixture.fleet import Fleet, Host, request, write_private
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, kill_tree, pause, wait_for

ROLES = """worker: {read: [/services/*, /config/*], write: [/services/*]}
stranger: {read: [/config/*]}
"""

# Each of these scripts waits while the file hold-NAME exists, and fails while fail-NAME exists.
SCRIPT = "touch began-{0}; while [ -e hold-{0} ]; do sleep 0.1; done; [ ! -e fail-{0} ]"

# The seconds for which a member that has started waits for the report of a known host.
REPORT_GRACE = 10

both_keyspaces = pytest.mark.parametrize("api", ["v2", "v3"])


class Service:
    """The announcements of one service, as one member sees them."""

    def __init__(self, member, api, name):
        self.member = member
        self.api = api
        self.directory = f"/services/{name}"
        self.key = f"{self.directory}/a"

    def write(self, value, key=None):
        self.member.ctl(*(["v3", "put"] if self.api == "v3" else ["set"]), key or self.key, value)

    def remove(self):
        self.member.ctl(*(["v3", "del"] if self.api == "v3" else ["rm"]), self.key)

    def read_index(self):
        """Return an index after all changes so far, at which no follower gets an event."""
        if self.api == "v3":
            _, text = request(self.member.as_root(), "POST", "/v3/kv/put", {"key": "eA=="})
            return int(json.loads(text)["header"]["revision"])

        _, text = request(self.member.as_root(), "PUT", "/v2/keys/unrelated?value=1")
        return json.loads(text)["node"]["modifiedIndex"]

    def to_path(self):
        return "/v2/fleet/followers?" + urlencode({"api": self.api, "key": self.key, "index": self.read_index()})

    def list_pending(self):
        """Return the host of each pending follower and whether it is failing, from the first complete response."""

        def ask():
            status, text = request(self.member.as_root(), "GET", path)
            assert status == 200, text
            progress = json.loads(text)
            return not progress["lacksReports"] and progress

        path = self.to_path()
        return {
            follower["host"]: follower["isFailing"]
            for follower in wait_for(ask, "the member has all reports")["pending"]
        }

    def wait_for_pending(self, expected):
        wait_for(lambda: self.list_pending() == expected, f"the pending followers are {expected}")


@pytest.fixture(scope="module")
def fleet(programs, shared_processes):
    fleet = Fleet(programs, shared_processes, 3, logging=())
    write_private(fleet.roles_file, ROLES)
    for member in fleet.members:
        fleet.start_member(member, "-peers", fleet.peers, "-cluster-size", "3")

    fleet.wait_for_voters()
    assert request(fleet.members[0].as_root(), "PUT", "/v2/cluster/config", {"activeSize": 3})[0] == 200
    return fleet


@pytest.fixture(scope="module")
def worker(fleet):
    return fleet.start_worker("lb", fleet.make_token()).wait_until_served()


def start_balancer(processes, daemon, service, **settings):
    """Start a hook that renders the values of a service, and fails if there are none."""
    balancer = HookHost(daemon.fleet.programs, processes, daemon.label, f"unix://{daemon.socket}", service.api)
    text = "{% for node in ls('DIRECTORY') %}{{ node.value }}{% else %}{{ fail('no backends') }}{% endfor %}"
    template = {"dest": str(balancer.file), "inline": text.replace("DIRECTORY", service.directory)}
    defaults = {
        "key": service.directory,
        "templates": [template],
        "command": SCRIPT.format("command"),
        "on_failure": None,
    }

    service.write("first")
    balancer.configure(**defaults | settings).start()

    def is_reported():
        hosts = json.loads(request(service.member.as_root(), "GET", "/v2/fleet")[1])["hosts"]
        hooks = [hook for host in hosts for hook in host["hooks"]]
        return any(service.directory in hook["key"] and hook["state"] == "up to date" for hook in hooks)

    wait_for(is_reported, "the balancer is up to date", interval=0.2)
    return balancer


def hold(balancer, step, change):
    """Make a change, and wait until the balancer is in a step. Return the file that keeps it there."""
    began = balancer.folder / f"began-{step}"
    began.unlink()
    flag = balancer.flag(f"hold-{step}")
    change()
    wait_for(began.exists, f"the {step} has begun")
    return flag


def push_failing_follower(daemon, service):
    follower = {"api": service.api, "keys": [service.directory], "recursive": True, "isFailing": True}
    hook = {"name": "claimed", "state": "failing", "level": "problem", "follower": follower}
    assert (
        request(daemon.as_root(), "PUT", "/v2/local/status", {"source": "test", "ttl": 600, "hooks": [hook]})[0] < 300
    )

    def is_reported():
        hosts = json.loads(request(service.member.as_root(), "GET", "/v2/fleet")[1])["hosts"]
        return any(host["name"] == daemon.label and host["hooks"] for host in hosts)

    wait_for(is_reported, f"{daemon.label} has reported the hook")


@both_keyspaces
@pytest.mark.parametrize("kind", ["plain", "verify", "keys"])
def test_a_follower_confirms_only_after_its_last_step(fleet, worker, processes, api, kind):
    name = f"slow-{api}-{kind}"
    service = Service(fleet.members[1], api, name)
    settings = {
        "plain": {},
        "verify": {"verify": SCRIPT.format("verify")},
        "keys": {"key": [service.directory, "/config/lb"]},
    }
    service.write("", f"{service.directory}/b")
    balancer = start_balancer(processes, worker, service, **settings[kind])

    flag = hold(balancer, "verify" if kind == "verify" else "command", service.remove)
    for member in fleet.members:
        assert Service(member, api, name).list_pending() == {"lb": False}

    other_keyspace = Service(service.member, "v3" if api == "v2" else "v2", name)
    other_keyspace.write("unwatched")
    assert other_keyspace.list_pending() == {}

    flag.unlink()
    service.wait_for_pending({})

    # The first write changes the keys but not the file, and the second changes neither.
    balancer.flag("hold-command")
    for _ in range(2):
        service.write("")
        service.wait_for_pending({})
    (balancer.folder / "hold-command").unlink()


def test_a_follower_whose_change_is_stuck_in_the_order_counts_as_failing(fleet, worker, processes):
    service = Service(fleet.members[2], "v2", "ordered")
    service.write("first")
    balancer = HookHost(fleet.programs, processes, worker.label, f"unix://{worker.socket}", service.api)
    settings = {"key": service.directory, "templates": [{"dest": str(balancer.file), "inline": "list"}], "command": "true"}

    balancer.configure(**settings, after=["missing"]).start()
    balancer.wait_for("halted", None, "names missing")
    service.wait_for_pending({"lb": True})

    balancer.configure(**settings).wait_for("up to date", "list")
    service.wait_for_pending({})


@both_keyspaces
def test_a_failing_follower_is_named_until_it_recovers_or_is_drained(fleet, worker, processes, api):
    service = Service(fleet.members[2], api, f"failing-{api}")
    balancer = start_balancer(processes, worker, service)
    service.remove()
    service.wait_for_pending({"lb": True})

    service.member.ctl("host", "drain", "lb")
    assert service.list_pending() == {}
    service.member.ctl("host", "resume", "lb")
    assert service.list_pending() == {"lb": True}

    service.write("first")
    service.wait_for_pending({})

    balancer.flag("fail-command")
    service.write("second")
    service.wait_for_pending({"lb": True})


@pytest.mark.parametrize("settings", [{"follower": False}, {"rollout": {"expiring-keys": True}}], ids=["opted-out", "rollout"])
def test_other_hooks_are_not_waited_for(fleet, worker, processes, settings):
    service = Service(fleet.members[0], "v2", next(iter(settings)))
    balancer = start_balancer(processes, worker, service, **settings)

    flag = hold(balancer, "command", lambda: service.write("second"))
    assert service.list_pending() == {}
    flag.unlink()


def test_a_dead_hook_is_failing_but_a_stopped_one_holds_up_no_ordinary_key(fleet, worker, processes):
    service = Service(fleet.members[0], "v2", "dead")
    balancer = start_balancer(processes, worker, service)
    balancer.kill()
    service.write("second")
    service.wait_for_pending({"lb": True})

    balancer.start().wait_for("up to date", "second")
    service.wait_for_pending({})
    balancer.process.terminate()
    assert balancer.process.wait(TIMEOUT) == 0
    service.write("third")
    service.wait_for_pending({})


def test_a_report_counts_only_with_the_right_to_read_and_until_its_host_is_silent(fleet):
    service = Service(fleet.members[1], "v2", "rights")
    service.write("first")
    stranger = fleet.start_worker("stranger", fleet.make_token(role="stranger")).wait_until_served()
    revoked = fleet.start_worker("revoked", fleet.make_token()).wait_until_served()
    standby = fleet.start_member(Host(fleet, "standby"), "-peers", fleet.peers).wait_until_served()
    for daemon in stranger, revoked, standby:
        push_failing_follower(daemon, service)

    assert service.list_pending() == {"revoked": True, "standby": True}
    assert request(stranger.as_root(), "GET", service.to_path())[0] == 401
    assert request(standby.as_root(), "GET", service.to_path())[0] == 200

    service.member.ctl("host", "revoke", "revoked")
    assert service.list_pending() == {"standby": True}

    for daemon in stranger, revoked, standby:
        kill_tree(daemon.process)
    service.wait_for_pending({})


def test_an_unproven_report_counts_only_without_access_control(programs, processes):
    fleet = Fleet(programs, processes, 1)
    member = fleet.members[0].start().wait_until_served()
    worker = Host(fleet, "lb").start("-proxy", "on", "-peers", fleet.peers).wait_until_served()
    service = Service(member, "v2", "web")
    service.write("first")
    push_failing_follower(worker, service)
    assert service.list_pending() == {"lb": True}

    member.ctl("user", "add", "root:password")
    member.ctl("auth", "enable")
    assert service.list_pending() == {}


def test_a_restarted_member_does_not_confirm_without_the_reports(programs, processes):
    fleet = Fleet(programs, processes, 1)
    write_private(fleet.roles_file, ROLES)
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    worker = fleet.start_worker("lb", fleet.make_token()).wait_until_served()
    service = Service(member, "v2", "web")
    service.write("first")
    push_failing_follower(worker, service)

    pause(worker.process)
    member.stop()
    started = time.monotonic()
    fleet.start_member(member).wait_until_served()
    _, text = request(member.as_root(), "GET", service.to_path())
    worker.process.send_signal(signal.SIGCONT)

    progress = json.loads(text)
    assert progress["pending"] == []
    assert progress["lacksReports"] or time.monotonic() - started >= REPORT_GRACE
    service.wait_for_pending({"lb": True})


@both_keyspaces
def test_an_incomplete_report_concerns_only_the_keys_that_its_host_may_read(programs, processes, api):
    fleet = Fleet(programs, processes, 1)
    write_private(fleet.roles_file, "worker: {read: [/config/*, /teams/app/*]}")
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    worker = fleet.start_worker("full", fleet.make_token()).wait_until_served()
    assert request(worker.as_root(), "PUT", "/v2/local/status", {"source": "test", "ttl": 600, "omitted": 1})[0] < 300

    def list_awaited(prefix):
        status, text = request(member.as_root(), "POST", "/v2/rollouts/progress", {"api": api, "prefixes": [prefix]})
        assert status == 200, text
        return [hook["host"] for hook in json.loads(text)["hooks"]]

    wait_for(lambda: list_awaited("/teams/app") == ["full"], "the member has the report")
    assert list_awaited("/teams") == list_awaited("/teams/app/tls") == ["full"]
    assert list_awaited("/teams/app2") == []
