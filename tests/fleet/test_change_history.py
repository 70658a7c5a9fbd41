"""The history of changes: its callers, its readers, and its way through snapshots and restores. Needs root."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

import pytest
from fixture.fleet import NO_ELECTIONS, Fleet, connect, request, write_private
from fixture.gateway import Gateway, encode
from fixture.hooks import HookHost
from fixture.keys_file import PREFIX, Checkout
from fixture.members import ROOT
from fixture.processes import TIMEOUT, run, wait_for

JSON = {"Content-Type": "application/json"}
PUT = {"v2": ["set"], "v3": ["v3", "put"]}
ROLES = {
    "worker": {"read": ["/config/*"], "write": ["/config/*"]},
    "partial": {"read": ["/site/open/*", "/site/${host}/*", "/site/"]},
    "nothing": {},
}
both_keyspaces = pytest.mark.parametrize("api", ["v2", "v3"])


@pytest.fixture(autouse=True)
def without_sudo(monkeypatch):
    monkeypatch.delenv("SUDO_USER", raising=False)


@pytest.fixture(scope="module")
def fleet(programs, shared_processes):
    """A leader and a follower."""
    fleet = Fleet(programs, shared_processes, 2, logging=(), elections=NO_ELECTIONS)
    write_private(fleet.roles_file, json.dumps(ROLES))
    leader, follower = fleet.members
    fleet.start_member(leader).wait_until_served()
    fleet.start_member(follower, "-peers", f"127.0.0.1:{leader.peer_port}")
    fleet.wait_for_voters()
    # In a file of roles, write includes read.
    leader.ctl("role", "grant", "partial", "--path", "/site/*", "--write")
    return fleet


def list_changes(host, *arguments):
    """Return the records, the oldest first."""
    return json.loads(host.ctl("-o", "json", "history", *arguments))["changes"][::-1]


def post(stream, verb, body):
    status, text = request(stream, "POST", f"/v2/history/{verb}", body, JSON)
    return status, json.loads(text)


def to_wanted(api, keys, file=""):
    return {"api": api, "prefixes": ["/site"], "keys": [[f"/site/{key}", keys[key]] for key in keys], "file": file}


@both_keyspaces
def test_a_reader_learns_only_what_its_role_gives_it(fleet, api):
    leader, follower = fleet.members
    name, keys, ids = f"reader-{api}", {}, []
    reader, stranger = fleet.add_client(name, "partial"), fleet.add_client(f"stranger-{api}", "nothing")
    leader.ctl("history", "--track", "/SECRET", "--api", api)
    for message, added in [
        ("public", {"open/a": "1", f"{name}/a": "1"}),
        ("SECRET", {"open/a": "2", "open2/SECRET": "SECRET"}),
        ("SECRET", {"other/SECRET": "SECRET"}),
    ]:
        keys |= added
        order = {"wanted": to_wanted(api, keys, message), "message": message}
        ids.append(post(leader.as_root(), "apply", order)[1]["id"])
    leader.ctl(*PUT[api], "/site/open2/SECRET", "SECRET again")

    def read(files, query):
        status, text = request(connect(follower.port, files), "GET", f"/v2/history?{query}")
        assert status == 200 and "SECRET" not in text, text
        return json.loads(text)

    seen = read(reader, f"api={api}&values=true")["changes"]
    assert [(one["id"], one["keyCount"], one.get("message")) for one in seen] == [
        (ids[1], 1, None),
        (ids[0], 2, "public"),
    ]
    assert seen[0]["keys"] == [{"key": "/site/open/a", "before": "1", "after": "2"}]
    assert all("api" in one for query in ("", "key=/", "key=/site/open") for one in read(reader, query)["changes"])
    nothing = {"changes": [], "more": False, "tracked": []}
    for query in (f"id={ids[2]}", "key=/site/other/SECRET&limit=0", "key=/SECRET"):
        assert read(reader, query) == nothing | {"caller": name}
    for query in ("", "limit=0", f"id={ids[0]}", "key=/site/open"):
        assert read(stranger, query).items() >= nothing.items()
    for verb, body, expected in [
        ("diff", to_wanted(api, {}), 401),
        ("apply", {"wanted": to_wanted(api, {})}, 401),
        ("undo", {"id": ids[1]}, 401),
        ("undo", {"id": ids[2]}, 404),
        ("undo", {"id": ids[0] - 1}, 404),
        ("track", {"api": api, "prefix": "/site/open"}, 401),
        ("untrack", {"api": api, "prefix": "/site"}, 401),
    ]:
        status, refusal = post(connect(follower.port, reader), verb, body)
        assert status == expected and "SECRET" not in str(refusal), (verb, refusal)


@both_keyspaces
def test_a_reader_loses_the_history_with_its_right(fleet, api):
    leader, follower = fleet.members
    name = f"former-{api}"
    leader.ctl("role", "add", name)
    leader.ctl("role", "grant", name, "--path", "/former/*", "--read")
    options = follower.to_client_options(fleet.add_client(name, name))
    leader.ctl("history", "--track", "/former", "--api", api)
    leader.ctl(*PUT[api], "/former/a", "value")
    show = [*options, "history", "--show", str(list_changes(leader)[-1]["id"])]
    assert "+ /former/a   value\n" in fleet.ctl(*show)
    leader.ctl("role", "revoke", name, "--path", "/former/*", "--read")
    assert "has no change" in fleet.ctl(*show, status=4)


@both_keyspaces
def test_callers_are_verified_and_claims_are_marked(fleet, api, monkeypatch):
    leader, follower = fleet.members
    worker = fleet.start_worker(f"w-{api}", fleet.make_token()).wait_until_served()
    certified = follower.to_client_options(fleet.add_client(f"ci-{api}", "worker"))
    leader.ctl("user", "add", f"ann-{api}:password")
    leader.ctl("user", "grant", f"ann-{api}", "--roles", "worker")
    follower.ctl("history", "--track", "/config/", "--api", api)
    put, began = [*PUT[api], "/config/a"], int(time.time())
    follower.ctl(*put, "value-1")
    fleet.ctl(*certified, *put, "value-2")
    worker.ctl("-u", f"ann-{api}:password", *put, "value-3")
    monkeypatch.setenv("SUDO_USER", "bö\x1b[2J\nb")
    worker.ctl(*put, "value-4")
    changes = list_changes(leader, "/config", "--api", api)
    assert changes == list_changes(follower, "/config", "--api", api)
    assert [one["by"] for one in changes] == ["root@n2", f"ci-{api}", f"ann-{api}", f"host w-{api}"]
    assert [one.get("claim") for one in changes] == [None, None, None, "bö\x1b[2J\nb"]
    assert all(began <= datetime.fromisoformat(one["time"]).timestamp() <= time.time() for one in changes)
    table = leader.ctl("history", "/config", "--api", api)
    assert f"host w-{api} (claims bö" in table and "\x1b" not in table and table.count("\n") == 5
    leader.wait_for_log(f"change recorded id={changes[-1]['id']} ")
    log = fleet.processes.read_log("n1")
    assert f"by=ci-{api}" in log and "value-" not in log and "\x1b" not in log
    assert "change recorded" not in fleet.processes.read_log("n2")


def test_a_key_cannot_control_the_terminal_through_the_log(fleet):
    leader, _ = fleet.members
    leader.ctl("history", "--track", "/logged", "--api", "v3")
    leader.ctl("v3", "put", "/logged/\x1b[2J", "1")
    leader.wait_for_log('subject="v3:/logged/')
    assert "\x1b" not in fleet.processes.read_log("n1")


def test_whoever_lets_a_directory_expire_is_named(fleet):
    leader, follower = fleet.members
    leader.ctl("history", "--track", "/outer/app")
    for key in ("/outer/app/a", "/outer/untracked"):
        leader.ctl("set", key, "1")
    follower.ctl("updatedir", "/outer", "--ttl", "1")
    wait_for(lambda: "expire" in leader.ctl("history", "/outer"), "the directory expires")
    _, ttl, expiry = list_changes(leader, "/outer")
    assert (ttl["by"], ttl["action"], ttl["subject"], ttl["keyCount"]) == ("root@n2", "directory ttl", "/outer", 1)
    assert "undo the expiry" in leader.ctl("undo", str(ttl["id"]), status=4)
    leader.ctl("undo", str(expiry["id"]))
    assert leader.ctl("get", "/outer/app/a") == "1\n"


def test_administration_is_recorded_without_secrets(fleet):
    leader, follower = fleet.members
    token = fleet.make_token()
    fleet.start_worker("w9", token).wait_until_served()
    expected = {
        "user add bob:hunter2": "user add bob",
        "user grant bob --roles root": "user change bob: grant root",
        "role add ops": "role add ops",
        "role grant ops --path /ops/* --read": "role change ops: grant read /ops/*",
        "v3 role grant-permission ops write /jobs/ --prefix": "role change ops: grant write v3:/jobs/*",
        "v3 user delete bob": "user remove bob",
        f"host add laptop --role ops --dir {fleet.folder}/laptop": "host add laptop: role ops; key ",
        "host drain w9": "host drain w9",
        "host resume w9": "host resume w9",
        "host revoke w9": "host revoke w9",
        f"token revoke {token}": "token revoke ",
        "history --track /ops": "track /ops",
        "history --untrack /ops": "untrack /ops",
    }
    for command in expected:
        follower.ctl(*command.split())
    changes = list_changes(leader)
    for one, text in zip(changes[-len(expected) :], expected.values(), strict=True):
        assert f"{one['by']} {one['action']} {one['subject']}".startswith(f"root@n2 {text}")
    assert {"auth enable", "member join", "host enrol"} <= {one["action"] for one in changes}
    leader.wait_for_log(f"change recorded id={changes[-1]['id']} ")
    everything = json.dumps(changes) + fleet.processes.read_log("n1")
    assert not any(secret in everything for secret in ("hunter2", "argon2", token))


def test_a_join_before_the_first_heartbeat_is_recorded(programs, processes):
    fleet = Fleet(programs, processes, 2, logging=(), elections=[*NO_ELECTIONS, "-peer-heartbeat-interval", "1000"])
    leader, follower = fleet.members
    fleet.start_member(leader).wait_until_served()
    fleet.start_member(follower, "-peers", f"127.0.0.1:{leader.peer_port}")
    leader.wait_for_log("member admitted")
    assert "member join" in [one["action"] for one in list_changes(leader)]


def test_a_follower_passes_on_who_changes_the_members(programs, folder, start_cluster):
    cluster = start_cluster()
    follower, leader = cluster.follower(), cluster.leader()
    [other] = set(cluster.members) - {follower, leader}
    site = Checkout(programs, folder, options=["--no-sync", "-C", follower.client_url])
    site.ctl("member", "remove", other.name)
    other.kill()
    follower.gateway.call("cluster/member/add", {"peerURLs": [f"http://{other.peer_address}"], "isLearner": True})
    own = [one["action"] for one in list_changes(site) if one["by"] == f"127.0.0.1@{follower.name}"]
    assert own == ["member remove", "member add"]


@both_keyspaces
def test_no_write_fails_or_loses_its_caller_when_tracking_begins(programs, folder, start_cluster, api):
    cluster = start_cluster(size=2)
    follower, port = cluster.follower(), Gateway(cluster.leader().client_port)

    def write(key):
        if api == "v2":
            return follower.request("PUT", f"/v2/keys{key}", {"value": 1}, timeout=TIMEOUT)[1]["node"]["modifiedIndex"]
        return int(follower.gateway.put(key, "1")["header"]["revision"])

    expected = []
    with ThreadPoolExecutor(4) as pool:
        for prefix in ("/a", "/b", "/c", "/d"):
            indices = pool.map(write, [f"{prefix}/{number}" for number in range(24)])
            with port.send("POST", "/v2/history/track", json.dumps({"api": api, "prefix": prefix}), JSON) as stream:
                start = stream.read()["index"]
            expected += [index for index in [*indices, write(f"{prefix}/last")] if index > start]
    changes = list_changes(Checkout(programs, folder, api, cluster.members), "/")
    assert [one["index"] for one in changes] == sorted(expected)
    assert {one["by"] for one in changes} == {f"127.0.0.1@{follower.name}"}
    assert len(set(cluster.store_hashes())) == 1


def test_the_history_survives_restarts_and_restores_and_repeats_no_id(programs, processes):
    fleet = Fleet(programs, processes, 1)
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    for value in "12":
        post(member.as_root(), "apply", {"wanted": to_wanted("v2", {"a": value})})
    saved = list_changes(member)
    member.stop()
    assert list_changes(fleet.start_member(member).wait_until_served()) == saved
    member.ctl("snapshot", "save", fleet.folder / "backup")
    for _ in range(2):
        member.ctl("set", "/site/a", "lost")
        lost = list_changes(member)[-1]
        fleet.restore(fleet.folder / "backup")
        *kept, restore = list_changes(member)
        assert kept == saved and (lost["action"], restore["action"]) == ("write", "restore")
        assert restore["id"] > lost["id"]
    member.ctl("undo", str(saved[-1]["id"]))
    assert member.ctl("get", "/site/a") == "1\n"


def test_the_history_of_a_backup_without_one_begins_with_its_restore(programs, processes):
    fleet = Fleet(programs, processes, 1)
    fleet.restore(Path(__file__).parents[1] / "data/cluster-version-4/roles.snap")
    [member] = fleet.members
    member.ctl("role", "add", "late")
    assert [change["action"] for change in list_changes(member)] == ["restore", "role add"]


def test_after_a_switch_from_etcd_v3_works_and_v2_stays_off(programs, folder, start_etcd, theirs):
    cluster = start_etcd(size=1)
    [member] = cluster.members
    member.gateway.call("kv/put", {"key": encode(f"{PREFIX}/binary"), "value": "/wA="})
    cluster.enable_access_control()
    cluster.kill()
    cluster.switch(member)
    options = ["--endpoints", member.url, "--user", ":".join(ROOT)]
    site = Checkout(programs, folder, "v3", options=options)
    change = site.apply({"a": 1}, "--take-over")
    run(theirs / "etcdctl", *options, "put", f"{PREFIX}/b", "2")
    site.ctl("undo", change)
    assert [(one["by"], one["action"]) for one in list_changes(site, PREFIX)] == [
        ("root", action) for action in ("apply", "write", "undo")
    ]
    assert member.gateway.call("kv/range", {"key": encode(f"{PREFIX}/binary")})["kvs"][0]["value"] == "/wA="
    site.api = "v2"
    assert "api: v3" in site.ctl("apply", site.write({"a": 1}), status=4)


@both_keyspaces
def test_a_hook_renders_no_half_of_a_change_beyond_the_watch_history(programs, folder, processes, start_cluster, api):
    [member] = start_cluster(size=1, options=["-watch-history", "100"]).members
    site, host = Checkout(programs, folder, api, [member]), HookHost(programs, processes, "h", member.client_url, api)
    ends = " ".join(f"{{{{ get('{PREFIX}/k{number}')[0] }}}}" for number in (0, 999)) + "\n"
    templates = [{"dest": str(host.file), "inline": ends}]
    host.configure(templates=templates, command='cat app.conf >>"$JOURNAL"', on_failure=None)
    for value in "ab":
        site.apply({f"k{number}": value * 600 for number in range(2000)}, "--no-values")
        if not host.process:
            host.start()
        wait_for(lambda value=value: (value, value) in host.read_journal(), "the hook renders the change")
    assert host.read_journal() == [("a", "a"), ("b", "b")]
