"""Every write of a permanent key that a state hook watches is a change, whichever client has made it. Needs root."""

import json
import os
import pathlib

import pytest
import yaml
from fixture.fleet import request
from fixture.hooks import HookHost
from fixture.manual import guide_block
from fixture.pipeline import Pipeline
from fixture.processes import run, wait_for

# No keys file and no `set --wait` writes below this prefix, so only a hook makes the history record it.
TEAM = "/config/team"
VALUE = f"{TEAM}/value"
TEMPLATE = {"inline": f"{{{{ get('{VALUE}', 'unset') }}}}"}


def put(ci, key, value):
    ci.member.ctl(*(["v3", "put"] if ci.api == "v3" else ["set"]), key, value)


def put_expiring(ci, key, value):
    if ci.api == "v3":
        ci.member.ctl("v3", "put", key, value, "--lease", ci.member.ctl("v3", "lease", "grant", "600").split()[1])
    else:
        ci.member.ctl("set", key, value, "--ttl", "600")


def remove_all(ci, prefix):
    ci.member.ctl(*(["v3", "del", "--prefix", f"{prefix}/"] if ci.api == "v3" else ["rm", "--recursive", prefix]))


def read_history(ci, *arguments):
    return json.loads(ci.member.ctl("-o", "json", "history", *arguments))


def read_last_change(ci, key=TEAM):
    return read_history(ci, key, "--limit", "1")["changes"][0]


def list_watched(ci):
    return {watched["key"] for watched in read_history(ci, "--tracked").get("watched", [])}


def add_hosts(ci, *names, **settings):
    ci.member.ctl("role", "grant", "ci", "--path", f"{TEAM}/*", "--read")
    put(ci, VALUE, "first")
    hosts = [ci.add_host(name, TEAM, **{"template": TEMPLATE} | settings) for name in names]
    wait_for(lambda: TEAM in list_watched(ci), "the cluster knows the watched keys")
    return hosts


def wait_for_outcome(ci, kind):
    """Wait until the last change of the team's keys has this outcome, and return that change."""
    wait_for(lambda: read_last_change(ci).get("outcome", {}).get("kind") == kind, f"the change has {kind}", interval=0.2)
    return read_last_change(ci)


def list_writes(ci):
    """Return each way to change the value, with the file that it gives."""
    ctl = ci.member.ctl
    if ci.api == "v3":
        transaction = f"\nput {VALUE} txn\n\n\n"
        return [
            ("put", lambda: put(ci, VALUE, "put")),
            ("txn", lambda: run(ci.fleet.programs / "etcdctl", "-C", f"unix://{ci.member.socket}", "v3", "txn", stdin=transaction)),
            ("ttl", lambda: put_expiring(ci, VALUE, "ttl")),
            ("unset", lambda: ctl("v3", "del", VALUE)),
        ]

    transaction = {"then": [{"action": "set", "key": VALUE, "value": "txn"}]}
    return [
        ("set", lambda: put(ci, VALUE, "set")),
        ("update", lambda: ctl("update", VALUE, "update")),
        ("http", lambda: request(ci.member.as_root(), "PUT", f"/v2/keys{VALUE}", "value=http")),
        ("txn", lambda: request(ci.member.as_root(), "POST", "/v2/txn", transaction, {"Content-Type": "application/json"})),
        ("ttl", lambda: put_expiring(ci, VALUE, "ttl")),
        ("unset", lambda: ctl("rm", VALUE)),
    ]


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_each_kind_of_write_has_an_outcome_and_an_undo(programs, processes, api):
    ci = Pipeline(programs, processes, api)
    (host,) = add_hosts(ci, "w1")

    for content, write in list_writes(ci):
        write()
        host.wait_until_settled(content)
        change = wait_for_outcome(ci, "succeeded")
        assert change["action"] == "write", content

        ci.member.ctl("undo", str(change["id"]), "--wait")
        assert host.read() == "first", content


@pytest.mark.parametrize("rollout", [{"at-once": 1}, None], ids=["turns", "no-turns"])
def test_the_history_keeps_each_host_that_has_failed(programs, processes, rollout):
    ci = Pipeline(programs, processes)
    hosts = add_hosts(ci, "w1", "w2", rollout=rollout)

    # Without turns, the second host fails only after the change has got its outcome.
    gate = None if rollout else hosts[1].flag("hold-bad")
    put(ci, VALUE, "bad")
    change = wait_for_outcome(ci, "failed")
    assert change["outcome"]["suspects"] == [{"kind": "change", "id": change["id"]}]
    if gate:
        gate.unlink()

    def list_failures():
        failures = read_history(ci, "--show", str(change["id"])).get("failures", [])
        return [(hook["hook"], hook.get("phase"), hook["reason"]) for hook in failures]

    expected = [("app", "rolled-back", "exit 3")] * (1 if rollout else 2)
    wait_for(lambda: list_failures() == expected, "the history has the failures", interval=0.2)

    ci.member.ctl("undo", str(change["id"]), "--wait")
    for number in range(150):
        request(ci.member.as_root(), "PUT", f"/v2/keys{TEAM}/busy", f"value={number}")
    wait_for_outcome(ci, "succeeded")
    assert list_failures() == expected
    assert ci.member.ctl("history", "--show", str(change["id"])).count("exit 3") == len(expected)


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_an_expiring_key_prevents_no_undo(programs, processes, api):
    ci = Pipeline(programs, processes, api)
    (host,) = add_hosts(ci, "w1")
    put_expiring(ci, f"{TEAM}/heartbeat", "x")

    ci.member.ctl(*(["v3", "put"] if api == "v3" else ["set"]), VALUE, "bad", "--undo-on-failure", status=5)
    assert host.read() == ci.get(prefix=TEAM) == "first"


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_bad_value_with_a_ttl_fails_and_can_be_undone(programs, processes, api):
    ci = Pipeline(programs, processes, api)
    hosts = add_hosts(ci, "w1", "w2")

    put_expiring(ci, VALUE, "bad")
    change = wait_for_outcome(ci, "failed")
    ci.member.ctl("undo", str(change["id"]), "--wait")

    assert sum(host.count("begins", "bad") for host in hosts) == 1
    assert [host.read() for host in hosts] == ["first", "first"]
    assert ci.get(prefix=TEAM) == "first"


def test_the_verdict_names_the_only_host_whose_file_has_changed(programs, processes):
    ci = Pipeline(programs, processes)
    add_hosts(ci, "w1")
    ci.add_host("w2", TEAM, template={"inline": f"{{{{ get('{TEAM}/w2', 'unset') }}}}"})

    verdict = ci.member.ctl("set", f"{TEAM}/w2", "32", "--wait").splitlines()[-1]
    assert verdict.endswith("only on w2.")


def test_a_host_gets_only_the_keys_watched_that_it_may_read(programs, processes):
    ci = Pipeline(programs, processes)
    denied = ci.start_host("w2", "/private", rollout=None)
    ci.wait_for_report(denied, "/private")
    add_hosts(ci, "w1")

    assert list_watched(ci) == {TEAM}


def test_only_a_writer_sees_earlier_values_and_root_can_opt_out(programs, processes):
    ci = Pipeline(programs, processes)
    (host,) = add_hosts(ci, "w1")
    put(ci, VALUE, "second")
    change = str(read_last_change(ci)["id"])

    assert read_history(ci, "--show", change)["keys"] == [{"key": VALUE, "before": "first", "after": "second"}]
    assert json.loads(host.ctl("-o", "json", "history", "--show", change))["keys"] == [{"key": VALUE, "isRestricted": True}]

    ci.member.ctl("history", "--untrack", TEAM)
    put(ci, VALUE, "third")
    assert read_history(ci, "--show", change)["keys"] == [{"key": VALUE}]
    assert str(read_last_change(ci)["id"]) == change


def read_recipe(name, folder):
    """Return the hook of a recipe without its commands, and with its files in `folder`."""
    hook = yaml.safe_load("\n".join(guide_block(f"recipes/{name}-hook").lines))
    files = [file | {"dest": str(folder / pathlib.Path(file["dest"]).name)} for file in hook["files"]]
    return {"key": hook["key"], "files": files}


def start_recipes(ci):
    """Start the state hooks of the recipes, one for authorized_keys, and one for a busy key. Return their folder."""
    host = HookHost(ci.fleet.programs, ci.fleet.processes, "m", f"unix://{ci.member.socket}", ci.api)
    folder = host.folder / "files"
    folder.mkdir()

    hooks = {name: read_recipe(name, folder) for name in ("blocklist", "nightly-job", "ssh-host-keys", "certificate")}
    people = f"{{% for person in glob('{TEAM}/*') %}}{{{{ person.value }}}}\n{{% endfor %}}"
    hooks["team"] = {"key": TEAM, "files": [{"dest": str(folder / "authorized_keys"), "inline": people}]}
    hooks["busy"] = {"key": "/busy", "files": [{"dest": str(host.folder / "busy"), "inline": "{{ get('/busy/n', '') }}"}]}

    for name, hook in hooks.items():
        path = host.hook_file.with_name(f"{name}.yaml")
        path.write_text(json.dumps(hook | {"api": ci.api}))
        os.chmod(path, 0o644)
    host.start()

    wait_for(lambda: list_watched(ci) >= {hook["key"] for hook in hooks.values()}, "the cluster knows the watched keys")
    return folder


def read_files(folder):
    return {path.name: path.read_text() for path in folder.iterdir() if not path.name.startswith(".")}


@pytest.mark.parametrize(("api", "busy_writes"), [("v2", 20_000), ("v3", 0)])
def test_one_undo_restores_the_files_of_all_recipes(programs, processes, api, busy_writes):
    ci = Pipeline(programs, processes, api)
    keys = {
        f"{TEAM}/ann": "ssh-ed25519 AAAA ann",
        f"{TEAM}/bob": "ssh-ed25519 BBBB bob",
        "/config/bans/203.0.113.7": "scanner",
        "/config/report/time": "04:30",
        "/config/unwatched": "kept",
        "/hosts/ssh/h1": "ssh-ed25519 CCCC",
        "/secrets/tls/cert.pem": "certificate",
        "/secrets/tls/key.pem": "key",
    }
    # An undo of many keys finds its hooks by their prefixes.
    if api == "v2":
        keys |= {f"{TEAM}/person{number}": f"ssh-ed25519 KEY{number} person" for number in range(10)}
    for key, value in keys.items():
        put(ci, key, value)

    folder = start_recipes(ci)
    texts = [value for key, value in keys.items() if "bans" not in key and "unwatched" not in key] + ["203.0.113.7"]
    wait_for(lambda: all(text in "".join(read_files(folder).values()) for text in texts), "the hooks write their files")
    wait_for(lambda: len(read_files(folder)) == 10, "the hooks write all their files")
    files = read_files(folder)
    put_expiring(ci, "/config/bans/203.0.113.8", "for an hour")

    # v2 cannot remove its root, so a transaction removes the three directories in one write.
    if api == "v3":
        remove_all(ci, "")
    else:
        removals = [{"action": "delete", "key": key, "recursive": True} for key in ("/config", "/hosts", "/secrets")]
        status, body = request(ci.member.as_root(), "POST", "/v2/txn", {"then": removals}, {"Content-Type": "application/json"})
        assert status == 200, body
    wait_for(lambda: read_files(folder)["authorized_keys"] == "", "the removal empties authorized_keys")
    removal = read_last_change(ci)["id"]

    if busy_writes:
        # Each of the benchmark's writes has a new value. A run takes a part, to stay within the time limit of a command.
        for _ in range(10):
            ci.member.ctl("bench", "--clients", "64", "--keys", "1", "--below", "/busy", "--total", str(busy_writes // 10))
        assert read_last_change(ci, "/busy")["id"] >= removal + busy_writes
        assert read_last_change(ci)["id"] == removal

    result = json.loads(ci.member.ctl("-o", "json", "undo", str(removal), "--wait"))
    assert read_files(folder) == files
    assert ci.get("unwatched", "/config") == "kept"
    assert result["notRestored"] == {"keys": [{"key": "/config/bans/203.0.113.8", "cause": "expiring"}], "more": 0}
