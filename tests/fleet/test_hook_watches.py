"""The watches of hooks: shared liveness checks, resuming without a listing, and one state from the events of several keys."""

import json
import re
import shutil
import signal
import time

import pytest
from fixture.fleet import Fleet
from fixture.gateway import Gateway, encode
from fixture.hooks import HookHost
from fixture.processes import pause, wait_for
from fixture.tap import Tap

both_apis = pytest.mark.parametrize("api", ["v2", "v3"])

# The value of a key that never changes, so that only a listing has it.
BALLAST = "ballast-value"

TEMPLATE = "{{ get('/left/value', 'none') }}+{{ get('/right/value', 'none') }}"

# The time after which a hook stops waiting for events, and lists its keys.
SETTLE_SECONDS = 3


class Site:
    """One member, and a hook with two keys that reaches it through a tap."""

    def __init__(self, programs, processes, cluster, api):
        self.api = api
        [self.member] = cluster.members
        self.gateway = Gateway(self.member.v3_port if api == "v3" else self.member.client_port)
        self.tap = processes.enter_context(Tap(self.gateway.port))
        self.host = HookHost(programs, processes, "host", self.tap.url, api)
        self.host.configure(key=["/left", "/right"], templates=[{"dest": str(self.host.file), "inline": TEMPLATE}], on_failure=None)
        self.write({"/left/value": "1", "/right/value": "1", "/right/ballast": BALLAST})

    def start(self):
        self.host.start()
        self.wait_for("1+1")

    def add_event_hook(self, name, key, api):
        hook = {"api": api, "key": key, "recursive": True, "command": f'echo "$ETCD_WATCH_VALUE" >>{name}.events'}
        path = self.host.hook_file.with_name(f"{name}.yaml")
        path.write_text(json.dumps(hook))
        path.chmod(0o644)

    def write(self, values):
        """Change keys in one transaction. None deletes a key."""
        if self.api == "v3":
            steps = [
                {"request_put": {"key": encode(key), "value": encode(value)}} if value else {"request_delete_range": {"key": encode(key)}}
                for key, value in values.items()
            ]
            self.gateway.call("kv/txn", {"success": steps})
            return

        steps = [{"action": "set", "key": key, "value": value} if value else {"action": "delete", "key": key} for key, value in values.items()]
        with self.gateway.send("POST", "/v2/txn", json.dumps({"then": steps}), {"Content-Type": "application/json"}) as response:
            assert response.read()["succeeded"]

    def count_listings(self):
        return self.tap.count_responses(BALLAST)

    def wait_for(self, value):
        self.host.wait_for_count("serves", value)

    def wait_for_watches(self, count):
        # In protobuf, a v3 response ends its header with the Raft term (field 4), and `created` (field 3) follows.
        opening = rb"\x20.\x18\x01" if self.api == "v3" else rb"chunked"

        def count_watches():
            return sum(len(re.findall(opening, connection.responses, re.DOTALL)) for connection in self.tap.connections)

        wait_for(lambda: count_watches() >= count, f"{count} watches are open")

    def list_served(self):
        return [value for _, event, value in self.host.read_journal() if event == "serves"]

    def interrupt(self):
        self.tap.cut()
        wait_for(lambda: "watch interrupted" in self.host.read_log(), "the hook loses its watch")

    def needs_listing(self, change, value):
        """Return whether the hook lists its keys to get from a change to a value, although the events came in time."""
        listings = self.count_listings()
        began = time.monotonic()
        change()
        self.wait_for(value)

        return self.count_listings() > listings and time.monotonic() - began < SETTLE_SECONDS


@pytest.fixture
def is_upstream():
    return False


@pytest.fixture
def site(programs, processes, start_cluster, api, is_upstream):
    return Site(programs, processes, start_cluster(is_upstream, size=1, election_ms=500), api)


all_servers = pytest.mark.parametrize(("api", "is_upstream"), [("v2", False), ("v3", False), ("v3", True)])


@all_servers
def test_several_keys_follow_events(site):
    site.start()
    assert site.count_listings() > 0

    # The v3 range of /right also has /right-beside.
    assert not site.needs_listing(lambda: site.write({"/right/value": None, "/right-beside": "x"}), "1+none")
    assert not site.needs_listing(lambda: site.write({"/left/value": "2"}), "2+none")
    assert not site.needs_listing(lambda: site.write({"/right/value": "3"}), "2+3")
    assert not site.needs_listing(lambda: site.write({"/left/value": "4"}), "4+3")


@all_servers
def test_half_of_a_transaction_is_never_rendered(site):
    site.start()

    for left, right in [("2", "2"), ("3", None)]:
        site.tap.hold("/right/value")
        site.write({"/left/value": left, "/right/value": right})

        # Give a faulty hook the time to render what it has.
        time.sleep(0.5)
        site.tap.hold(None)
        site.wait_for(f"{left}+{right or 'none'}")

    for number in range(4, 60):
        site.write({"/left/value": str(number), "/right/value": str(number)})
    site.wait_for("59+59")
    assert set(site.list_served()) <= {"3+none"} | {f"{number}+{number}" for number in range(60)}


@both_apis
def test_watches_resume_without_a_listing_or_a_past_state(site):
    site.add_event_hook("events", "/right", site.api)
    site.start()
    events = site.host.folder / "events.events"
    site.wait_for_watches(3)
    site.write({"/right/value": "2"})
    site.wait_for("1+2")
    wait_for(events.exists, "the event hook runs")

    def reconnect():
        site.tap.is_open = True
        wait_for(lambda: events.read_text().split()[-1:] == ["3"], "the event hook catches up")

    site.interrupt()
    site.write({"/left/value": "past"})
    site.write({"/left/value": "3", "/right/value": "3"})
    assert not site.needs_listing(reconnect, "3+3")
    assert site.list_served() == ["1+1", "1+2", "3+3"]


@both_apis
def test_a_copy_of_the_data_directory_is_noticed_beyond_the_old_index(site, folder):
    member = site.member
    member.stop()
    shutil.copytree(member.directory, folder / "copy")
    member.start()
    wait_for(member.is_serving, "the member serves")
    site.start()
    site.write({"/left/value": "lost"})
    site.wait_for("lost+1")

    site.interrupt()
    member.stop()
    shutil.rmtree(member.directory)
    (folder / "copy").rename(member.directory)
    member.start()
    wait_for(member.is_serving, "the copy serves")
    site.write({"/right/value": "2"})
    for number in range(5):
        site.write({"/other": str(number)})

    site.tap.is_open = True
    site.wait_for("1+2")


def test_keys_that_become_readable_during_an_interruption_are_listed(programs, processes):
    fleet = Fleet(programs, processes, 1)
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    member.ctl("set", "/app/open", "a")
    member.ctl("set", "/app/closed", "b")
    for path in ("/app", "/app/open"):
        member.ctl("role", "grant", "worker", "--path", path, "--read")
    worker = fleet.start_worker("w1", fleet.make_token()).wait_until_served()

    host = HookHost(programs, processes, "w1", f"unix://{worker.socket}")
    template = {"dest": str(host.file), "inline": "{{ get('/app/open') }}+{{ get('/app/closed', 'none') }}"}
    host.configure(key="/app", templates=[template], on_failure=None).start()
    host.wait_for_count("serves", "a+none")

    worker.stop()
    member.ctl("role", "grant", "worker", "--path", "/app/*", "--read")
    fleet.restart_worker(worker, None)
    host.wait_for_count("serves", "a+b")


@pytest.mark.parametrize("api", ["v2"])
def test_an_idle_rollout_hook_does_not_repeat_its_step(site):
    site.host.configure(key="/left", templates=[{"dest": str(site.host.file), "inline": "{{ get('/left/value') }}"}], rollout={"at-once": 1})
    site.host.start().wait_until_settled("1")

    def is_quiet():
        requests = site.tap.count_requests("/v2/self")
        # A step would be due after 30 s.
        time.sleep(32)
        return site.tap.count_requests("/v2/self") == requests

    wait_for(lambda: site.tap.count_requests("long=true"), "the hook is idle")
    wait_for(is_quiet, "the hook is quiet", timeout=120)
    site.write({"/left/value": "2"})
    site.wait_for("2")


@pytest.mark.parametrize("api", ["v2"])
def test_all_watches_share_one_check_and_one_attempt(site):
    for number in range(20):
        site.add_event_hook(f"hook{number}", "/left", "v2")
    site.start()
    site.wait_for_watches(22)

    began = time.monotonic()
    checks = site.tap.count_requests("liveness=true")
    wait_for(lambda: site.tap.count_requests("liveness=true") >= checks + 3, "three checks")
    assert site.tap.count_requests("liveness=true") - checks <= 2 + (time.monotonic() - began) / 2

    pause(site.member.process)
    began = time.monotonic()
    connections = len(site.tap.connections)
    wait_for(lambda: site.host.read_log().count("watch interrupted") >= 21, "all hooks notice the frozen member")
    time.sleep(4)
    assert len(site.tap.connections) - connections <= 3 + (time.monotonic() - began)

    site.member.process.send_signal(signal.SIGCONT)
    site.write({"/left/value": "2"})
    site.wait_for("2+1")


@pytest.mark.parametrize("api", ["v3"])
def test_v3_watches_share_connections_and_a_blocked_hook_stalls_no_other(site):
    for number in range(120):
        site.add_event_hook(f"hook{number}", "/quiet", "v3")
    blocked = site.host.hook_file.with_name("blocked.yaml")
    blocked.write_text(json.dumps({"api": "v3", "key": "/busy", "recursive": True, "command": "sleep 600"}))
    blocked.chmod(0o644)
    site.start()
    site.wait_for_watches(123)

    # A connection takes 100 calls, and the probes of starting watches count too.
    assert len([one for one in site.tap.connections if one.requests.startswith(b"PRI")]) <= 4

    for number in range(200):
        site.write({f"/busy/{number}": "x" * 50_000})
    site.write({"/left/value": "2"})
    site.wait_for("2+1")


@pytest.mark.parametrize("api", ["v2"])
def test_an_idle_watch_keeps_up_with_the_history(site):
    # Only a hook without guards shows the position of its watch as its index.
    site.host.configure(key=["/left", "/right"], templates=[{"dest": str(site.host.file), "inline": TEMPLATE}], on_failure="continue")
    site.start()
    for _ in range(10):
        site.write({f"/other/{number}": "x" for number in range(100)})

    wait_for(lambda: (site.host.read_status().get("index") or 0) > 900, "the hook passes the events of other keys", interval=0.5)
