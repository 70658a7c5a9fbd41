"""The one rule for who is out, through the routes of a member and two workers. The test plays the agents. Needs root."""

import base64
import json
from urllib.parse import urlencode

import pytest
from fixture.fleet import Fleet, connect, request, send
from fixture.processes import wait_for

APP = {"api": "v2", "key": "/config/app", "hook": "app"}
ASK = {"condition": "working", "isRetry": False, "isOverdue": False}
LOCK = "/coreos.com/updateengine/rebootlock"


@pytest.fixture
def hosts(programs, processes):
    fleet = Fleet(programs, processes, 1)
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    workers = [fleet.start_worker(name, fleet.make_token()) for name in ("w1", "w2")]
    for worker in workers:
        take_step(worker.wait_until_served(), "applied")
    return member, *workers


def call(stream, method, path, body=None):
    status, text = request(stream, method, path, body)
    assert status == 200, text
    return json.loads(text)


def repeat(host, method, path, body):
    response = {"revision": 0, "verdict": "outdated"}
    while response["verdict"] == "outdated":
        response = call(host.as_root(), method, path, {**body, "seen": response["revision"]})
    return response


def to_body(kind, group=APP, facts=(), **fields):
    """Return the request with a step."""
    step = {"kind": kind, "view": {"index": 1, "state": kind, "content": "files"}, **ASK, **fields}
    return {**group, "seen": 0, "atOnce": 1, "recursive": True, "step": step, "facts": dict(facts)}


def take_step(host, kind, **options):
    return repeat(host, "POST", "/v2/self/rollout", to_body(kind, **options))


def ask_reboot(host):
    return repeat(host, "PUT", "/v2/self/drain", {"cause": "reboot", "reason": "kernel", "queue": {}})


def watch(host, response, change, group=APP):
    """Return the news that a host hears after a response, when `change` is called."""
    turn = json.dumps({"group": group, "known": response["news"]})
    query = urlencode({"wait": "true", "after": response["revision"], "turn": turn})
    with host.as_root() as stream, send(stream, "GET", f"/v2/self?{query}") as news:
        change()
        return json.load(news)


def test_a_reboot_and_a_turn_wait_for_each_other_and_are_woken(hosts):
    member, w1, w2 = hosts
    assert take_step(w1, "ask")["verdict"] == "accepted"
    waiting = ask_reboot(w2)
    assert waiting["verdict"]["wait"] == {"kind": "out", "host": "w1", "cause": {"kind": "turn", "hook": "app"}}
    assert watch(w2, waiting, lambda: take_step(w1, "applied"), None)["place"] == "ready"
    member.ctl("set", f"{LOCK}/hosts/id", '{"name":"w2","worker":true}')
    member.ctl("set", f"{LOCK}/semaphore", '{"semaphore":0,"max":1,"holders":["id"]}')
    assert ask_reboot(w2)["verdict"] == "accepted"
    call(w2.as_root(), "PUT", "/v2/self/drain", {"cause": "reboot"})
    waiting = take_step(w1, "ask")
    assert waiting["verdict"]["wait"]["cause"] == {"kind": "reboot"}
    assert watch(w1, waiting, lambda: member.ctl("rm", f"{LOCK}/semaphore"))["place"] == "ready"


def test_a_turn_waits_until_the_rebooting_host_is_revoked(hosts):
    member, w1, w2 = hosts
    call(w2.as_root(), "PUT", "/v2/self/drain", {"cause": "reboot", "reason": "kernel"})
    assert take_step(w1, "ask")["verdict"] == {"wait": {"kind": "out", "host": "w2", "cause": {"kind": "reboot"}}}
    member.ctl("host", "revoke", "w2")
    assert take_step(w1, "ask")["verdict"] == "accepted"


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_the_last_instance_waits_until_a_drained_one_is_announced_again(hosts, programs, processes, api):
    member, w1, w2 = hosts
    for host in w1, w2:
        command = ["-C", f"unix://{host.socket}", "announce", "--api", api, f"/services/web/{host.label}", "up"]
        processes.start(f"announce-{host.label}", programs / "etcdctl", *command)
    wait_for(lambda: request(member.as_root(), "GET", "/v2/fleet")[1].count('"announced"') == 2, "both report")
    member.ctl("host", "drain", "w2")
    waiting = take_step(w1, "ask")
    obstacle = {"kind": "last-instance", "service": "/services/web", "host": "w2", "cause": {"kind": "drained"}}
    assert waiting["verdict"] == {"wait": obstacle}
    assert watch(w2, take_step(w2, "applied"), lambda: member.ctl("host", "resume", "w2"))["isBehind"]
    assert watch(w1, waiting, lambda: take_step(w2, "applied"))["place"] == "ready"
    assert "up" in member.ctl(*(["v3"] if api == "v3" else []), "get", "/services/web/w2")


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_reader_of_some_keys_follows_a_halt_without_its_output(hosts, api):
    member, w1, _ = hosts
    group = {"api": api, "key": "/config/secrets", "hook": "shop"}
    facts = {"keys": ["/config/shop"], "failedStep": "verify", "stepOutput": {"text": "é" * 3000 + "\x1b[2J hunter2"}}
    failed = take_step(w1, "failed", group=group, facts=facts, phase="failed", reason="exit 1", isNew=False)
    member.ctl("role", "add", "ci")
    member.ctl("role", "grant", "ci", "--path", "/config/shop/web/*", "--read")
    files = member.fleet.add_client("ci", "ci")

    def query(prefix):
        body = {"prefixes": [[api, prefix]], "probe": [group]}
        return call(connect(member.port, files), "POST", "/v2/rollouts/query", body)["rollouts"]

    assert query("/config") == []
    assert watch(w1, failed, lambda: query("/config/shop/web"), group)["probe"] > 0
    [rollout] = query("/config/shop/web")
    assert [rollout["halt"][name] for name in ("step", "isProven", "output", "state")] == ["verify", True, None, ""]
    assert rollout["hosts"][0]["state"] == ""
    output = call(member.as_root(), "GET", "/v2/rollouts")["rollouts"][1]["halt"]["output"]
    assert output.endswith("é\\x1b[2J hunter2") and len(output.encode()) <= 2048


def test_a_reader_of_one_keyspace_sees_no_rollout_of_the_other(hosts):
    member, w1, _ = hosts
    for api in "v2", "v3":
        take_step(w1, "applied", group={"api": api, "key": "/config/shop", "hook": "shop"})
    member.ctl("v3", "role", "add", "ci")
    member.ctl("v3", "role", "grant-permission", "ci", "--prefix", "read", "/config/")
    files = member.fleet.add_client("ci", "ci")

    body = {"prefixes": [["v2", "/config"], ["v3", "/config"]]}
    queried = call(connect(member.port, files), "POST", "/v2/rollouts/query", body)
    listed = call(connect(member.port, files), "GET", "/v2/rollouts")
    for overview in queried, listed:
        assert {rollout["api"] for rollout in overview["rollouts"]} == {"v3"}


def test_a_local_reader_cannot_act_for_a_hook_of_root(hosts):
    member, w1, w2 = hosts
    user = {"user": "eve", "password": "secret", "roles": ["reader"]}
    assert request(member.as_root(), "PUT", "/v2/auth/users/eve", user)[0] == 200
    eve = {"Authorization": "Basic " + base64.b64encode(b"eve:secret").decode()}
    seen = {"seen": call(member.as_root(), "GET", "/v2/rollouts")["revision"]}
    assert request(w1.as_guest(), "POST", "/v2/self/rollout", to_body("ask") | seen, eve)[0] == 409
    own = to_body("ask", {**APP, "hook": "own"}) | seen
    assert "accepted" in request(w1.as_guest(), "POST", "/v2/self/rollout", own, eve)[1]
    assert take_step(w2, "ask")["verdict"] == "accepted"
