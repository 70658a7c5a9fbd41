"""`etcdctl diff`, `apply`, `undo` and `export --format keys`, in both keyspaces."""

import json
import os
import subprocess

import pytest
from fixture.gateway import encode
from fixture.keys_file import DIFFERENT, PREFIX, Checkout
from fixture.processes import TIMEOUT, run

EXPORT = ["export", "--format", "keys", PREFIX]
NAMES = ["a", "a", "b", "a-b", "no", "null", "<<", "010", "ü x", "%2F?", "k: #"]
PIECES = ["no", "010", "1.10", "null", "~", " ", "\n", "\n", "\r", "\t", ": ", " #", "'", '"', "\\", "!file ", " &a", "*a"]
PIECES += ["---", "[", "{", "😀", "\x1b", "\0", "\x85", "\u2028", "\ufeff", "\ufffd"]


@pytest.fixture(params=["v2", "v3"])
def site(request, programs, folder, start_cluster):
    return Checkout(programs, folder, request.param, start_cluster(size=1).members)


def mutate(keys, api, choices):
    keys = {key: value for key, value in keys.items() if choices.random() < 0.7}
    for _ in range(choices.randrange(8)):
        new = "/".join(choices.choices(NAMES, k=choices.randint(1, 3)))
        if api == "v2":
            keys = {key: keys[key] for key in keys if not (key.startswith(new + "/") or new.startswith(key + "/"))}
        keys[new] = "".join(choices.choices(PIECES, k=choices.randrange(6)))
    return keys


def test_the_prefix_follows_a_plain_map(site, choices):
    site.put(PREFIX + "2/a", "neighbour")
    model = {}
    for _ in range(15):
        wanted = mutate(model, site.api, choices) if choices.random() < 0.9 else {}
        planned = json.loads(site.attempt("-o", "json", "diff", site.write(wanted)).stdout)["keys"]
        expected = {f"{PREFIX}/{key}": (model.get(key), wanted.get(key)) for key, _ in model.items() ^ wanted.items()}
        shown = {key: (None if after is None else before, after) for key, (before, after) in expected.items()}
        assert {one["key"]: (one["before"], one["after"]) for one in planned} == shown, "removed values are hidden"
        change = site.apply(wanted)
        assert (site.read(), site.diff(), bool(change)) == (wanted, "", wanted != model)
        if wanted:
            site.file.write_text(site.ctl(*EXPORT))
            assert site.ctl("apply", site.file) == "no change\n"
        if change and choices.random() < 0.4:
            site.ctl("undo", change, *([] if model else ["--force"]))
            assert site.read() == model
        else:
            model = wanted
    assert site.read(PREFIX + "2") == {"a": "neighbour"}


@pytest.mark.parametrize("site", ["v2"], indirect=True)
def test_a_diff_is_safe_text_and_can_leave_out_values(site):
    site.apply({"conf": "a\nb\n", "old": "x", "port": 8080})
    site.write({"conf": "a\n\x1b[2J\n", "new\n": "\u202e ", "port": 8081})
    assert site.diff().splitlines() == [
        "~ /config/app/conf", "    @@ -1,2 +1,2 @@", "     a", "    -b", "    +\\x1b[2J",
        '+ /config/app/new\\x0a   "\\u{202e} "', "- /config/app/old", "~ /config/app/port   8080 -> 8081",
    ]
    names = "~ /config/app/conf\n+ /config/app/new\\x0a\n- /config/app/old\n~ /config/app/port\n"
    assert site.diff("--no-values") == names
    assert "808" not in site.diff("--no-values", "-o", "json")
    assert {"key": "/config/app/old", "action": "remove", "before": None, "after": None} in json.loads(site.diff("-o", "json"))["keys"]
    printed = site.ctl("apply", site.file, "--no-values")
    assert printed == f"{names}change {site.list_changes()[0]['id']}: 1 added, 2 changed, 1 removed\n"


def test_temporary_and_hidden_keys_stay_unless_the_file_names_them(site):
    gateway = site.members[0].gateway
    site.put(f"{PREFIX}/_hidden", "1")
    for key in f"{PREFIX}/named", f"{PREFIX}/d/other":
        if site.api == "v2":
            site.ctl("set", key, "1", "--ttl", "1h")
        else:
            lease = gateway.call("lease/grant", {"TTL": 3600})["ID"]
            gateway.call("kv/put", {"key": encode(key), "value": encode("1"), "lease": lease})
    assert site.apply({"named": 1}, "--take-over")
    exported = site.attempt(*EXPORT)
    assert "named: 1" in exported.stdout and "other" not in exported.stdout and "left out 1 key" in exported.stderr
    site.apply({})
    assert set(site.read()) == ({"d/other", "_hidden"} if site.api == "v2" else {"d/other"})


def test_keys_of_another_file_are_named(site, programs, folder):
    site.ctl("apply", site.write({"a": 1}, "team.yaml"))
    site.write({"b": 1})
    warning = "removes 1 key that another file, checkout/team.yaml, applied last (/config/app/a)"
    assert warning in site.diff() and warning in site.ctl("apply", site.file, "--take-over")
    clone = Checkout(programs, folder / "clone", site.api, site.members)
    clone.write({})
    run("git", "init", "--quiet", clone.file.parent)
    config = clone.file.with_name(".git") / "config"
    config.write_text('[remote "origin"]\n\turl = git@git.example:ops/checkout.git\n')
    assert clone.diff() == "- /config/app/b\n"
    config.write_text('[remote "origin"]\n\turl = https://ci:hunter2@git.example/ops/other/\n')
    assert "another file, checkout/site.yaml," in clone.ctl("apply", clone.file, "--take-over")
    assert site.list_changes()[0]["file"] == "other/site.yaml"


def test_undo_neither_overwrites_nor_empties_by_accident(site):
    first, second = site.apply({"a": 1, "b": 1}), site.apply({"a": 2, "b": 1})
    assert "changed since: /config/app/a;" in site.ctl("undo", first, status=4)
    assert f"1 changed (undo of {second})" in site.ctl("undo", second)
    assert "--force" in site.ctl("undo", first, status=4)
    assert site.read() == {"a": "1", "b": "1"}


def test_undo_without_an_id_says_where_to_find_it(programs):
    error = run("env", "ETCDCTL_CA_FILE=etcd.ca", programs / "etcdctl", "undo", status=1)
    assert "'etcdctl history' lists" in error and "Usage: etcdctl undo [OPTIONS] <ID>\n" in error, error


def test_export_refuses_only_what_apply_would_not_restore(site):
    site.apply({"_a": "\ufffd"})
    assert "_a: '\ufffd'" in site.ctl(*EXPORT)
    site.file.write_text(f"api: {site.api}\nkeys:\n  {PREFIX}:\n    a: !!binary /w==\n")
    site.ctl("apply", site.file)
    site.put("/single", "1")
    assert "it is a key" in site.ctl(*EXPORT[:-1], "/single", status=4)
    if site.api == "v2":
        # A hidden key stays when it leaves the file.
        site.ctl("rm", f"{PREFIX}/_a")
    assert site.ctl(*EXPORT) == site.file.read_text()
    site.ctl("v3", "put", f"{PREFIX}/folder/", "x")
    assert ("choose with --api" in site.attempt(*EXPORT).stderr) == (site.api == "v2")
    assert '"/config/app/folder/"' in site.ctl(*EXPORT, "--api", "v3", status=4)


def test_the_commands_work_where_those_of_etcd_3_are_the_default(site, monkeypatch):
    monkeypatch.setenv("ETCDCTL_DEFAULT_API", "3")
    site.apply({"a": 1})
    site.ctl("undo", site.apply({"a": 2}))
    assert site.diff() == "~ /config/app/a   1 -> 2\n"
    assert site.ctl(*EXPORT) == f"api: {site.api}\nkeys:\n  {PREFIX}:\n    a: 1\n"
    assert "these are v2 keys" in site.ctl("diff", "-", stdin="keys: {/b: {c: 1}}", status=DIFFERENT)


@pytest.mark.parametrize("site", ["v2"], indirect=True)
def test_a_closed_pipe_changes_neither_the_status_nor_the_result(site):
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as pipe:
        for verb, status in ("diff", DIFFERENT), ("apply", 0):
            assert subprocess.call([*site.etcdctl, verb, site.write({"a": 1})], stdout=pipe, timeout=TIMEOUT) == status
    assert site.read() == {"a": "1"}
