"""Every command that writes or removes keys takes -m, --wait and --undo-on-failure, and asks before a wide removal. Needs root."""

import json
import os
import pty
import subprocess

import pytest
from fixture.fleet import Fleet
from fixture.hooks import HookHost
from fixture.keys_file import PREFIX
from fixture.pipeline import Pipeline
from fixture.processes import TIMEOUT, run, wait_for

KEY = f"{PREFIX}/value"
GUARD = "--undo-on-failure"
REFUSED, FAILED = 4, 5
# It renders `bad` without the key, which the hook's command rejects.
TEMPLATE = f"{{{{ get('{KEY}', 'bad') }}}}"


class Host:
    """One member with a hook that takes turns, and has applied the value `first`."""

    def __init__(self, programs, processes, api):
        self.member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()
        self.hook = HookHost(programs, processes, "h", f"unix://{self.member.socket}", api)
        self.hook.put("first")
        self.hook.put("other", "deep/other")
        self.hook.configure(templates=[{"dest": str(self.hook.file), "inline": TEMPLATE, "mode": "0600"}], rollout={"at-once": 1})
        self.hook.start().wait_for("up to date", "first")
        self.ctl("rollout", "wait", PREFIX, "--api", api)

    def ctl(self, *arguments, **options):
        return run(*self.hook.etcdctl, *arguments, **options)

    def get(self, key=KEY):
        return self.ctl(*(["v3", "get", "--print-value-only"] if self.hook.api == "v3" else ["get"]), key).strip()

    def list_changes(self):
        return json.loads(self.ctl("-o", "json", "history", "/"))["changes"]

    def grant_lease(self):
        return self.ctl("v3", "lease", "grant", "600").split()[1]

    def run_on_terminal(self, *arguments, answer):
        """Run etcdctl with a controlling terminal on which `answer` is typed. Return its status and its output."""
        outer, inner = pty.openpty()
        os.write(outer, answer.encode())
        command = ["setsid", "--wait", "--ctty", *self.hook.etcdctl, *arguments]
        done = subprocess.run(command, stdin=inner, stdout=inner, stderr=inner, timeout=TIMEOUT, check=False)
        os.write(inner, b"end")
        printed = os.read(outer, 1 << 16).decode()
        os.close(inner)
        os.close(outer)
        return done.returncode, printed


def to_v2_txn(*operations, value="first"):
    return json.dumps({"compare": [{"key": KEY, "value": value}], "then": operations})


def list_bad_writes(host):
    """Return each command line that gives the hook a bad value, with its input."""
    if host.hook.api == "v2":
        return [
            (["update", KEY, "bad"], ""),
            (["set", KEY, "bad", "--ttl", "600"], ""),
            (["set", KEY, "bad", "--swap-with-value", "first"], ""),
            (["rm", KEY], ""),
            (["rm", "--recursive", PREFIX], ""),
            (["txn"], to_v2_txn({"action": "set", "key": KEY, "value": "bad"}, {"action": "delete", "key": f"{PREFIX}/deep/other"})),
            (["set", KEY, "--secret"], "bad"),
        ]
    return [
        (["v3", "put", KEY, "bad", "--lease", host.grant_lease()], ""),
        (["v3", "del", KEY, "--prev-kv"], ""),
        (["v3", "del", "--prefix", f"{PREFIX}/"], ""),
        (["v3", "txn"], f'value("{KEY}") = "first"\n\nput {KEY} bad\ndel {PREFIX}/deep/other\n\n\n'),
        (["v3", "put", KEY, "--secret", "--ignore-lease"], "bad"),
    ]


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_each_kind_of_bad_write_is_undone(programs, processes, api):
    host = Host(programs, processes, api)

    for number, (command, stdin) in enumerate(list_bad_writes(host), 1):
        host.ctl(*command, GUARD, "-m", f"try {number} \u00e9", stdin=stdin, status=FAILED)

        undo, change = host.list_changes()[:2]
        assert (undo.get("undoes"), change.get("message")) == (change["id"], f"try {number} \u00e9"), command
        assert host.hook.count("begins", "bad") == number, command
        assert [host.hook.read(), host.get(), host.get(f"{PREFIX}/deep/other")] == ["first", "first", "other"], command


def test_the_flags_combine_with_a_ttl_a_secret_and_conditions(programs, processes):
    host = Host(programs, processes, "v2")

    def write(*command, stdin=""):
        printed = host.ctl("-o", "json", *command, "--wait", "-m", "why", stdin=stdin)
        return json.loads(printed.splitlines()[-1])["change"]

    assert write("mk", f"{PREFIX}/new", "1")["added"] == 1
    assert write("rmdir", f"{PREFIX}/new")["removed"] == 1
    assert write("txn", stdin=to_v2_txn({"action": "set", "key": KEY, "value": "second"}))["changed"] == 1
    assert host.hook.read() == "second"

    # A write whose condition fails changes nothing.
    changes = host.list_changes()
    host.ctl("mk", KEY, "x", "--wait", status=REFUSED)
    host.ctl("rm", KEY, "--with-value", "x", GUARD, status=REFUSED)
    host.ctl("txn", "--wait", stdin=to_v2_txn({"action": "delete", "key": KEY}), status=REFUSED)
    assert host.list_changes() == changes

    # The first write replaces a permanent key. The second one states a fact, which is awaited, but never undone.
    assert "id" in write("set", KEY, "third", "--ttl", "600")
    assert "id" not in write("set", KEY, "fourth", "--ttl", "600")
    assert host.hook.read() == "fourth"
    host.ctl("set", KEY, "bad", "--ttl", "600", GUARD, status=REFUSED)
    host.ctl("updatedir", PREFIX, "--ttl", "600", GUARD, status=REFUSED)
    assert "id" not in write("mkdir", f"{PREFIX}/empty")

    rotate = ["sh", "-c", '"$@" 2>&1', "-", *host.hook.etcdctl, "update", KEY, "--secret", "--wait", "-m", "rotate"]
    printed = run(*rotate, stdin="hunter2\n")
    assert host.hook.read() == "hunter2"
    assert "hunter2" not in printed + host.ctl("history", "--show", str(host.list_changes()[0]["id"]))


@pytest.mark.parametrize(("write", "remove"), [("set", "rm --recursive /app"), ("v3 put", "v3 del --prefix /app/")])
def test_a_message_makes_the_removal_of_unwatched_keys_a_change(programs, processes, write, remove):
    member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()
    for name in "ab":
        member.ctl(*write.split(), f"/app/{name}", name)

    change = json.loads(member.ctl("-o", "json", *remove.split(), "-m", "why"))["change"]
    assert change["removed"] == 2
    assert json.loads(member.ctl("-o", "json", "undo", str(change["id"])))["change"]["added"] == 2


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_worker_forwards_the_terms_of_a_change(programs, processes, api):
    ci = Pipeline(programs, processes, api)
    ci.member.ctl("role", "grant", "worker", "--path", f"{PREFIX}/*", "--readwrite")
    host = ci.add_host("w1", template={"inline": TEMPLATE})

    host.ctl(*(["v3", "del"] if api == "v3" else ["rm"]), KEY, GUARD, "-m", "why", status=FAILED)
    undo, change = ci.list_changes()[:2]
    assert (undo["undoes"], change["message"], ci.get()) == (change["id"], "why", "first")


@pytest.mark.parametrize(("api", "remove"), [("v2", ["rm", "--recursive"]), ("v3", ["v3", "del", "--prefix"])])
def test_a_terminal_is_asked_before_watched_keys_are_removed(programs, processes, api, remove):
    host = Host(programs, processes, api)
    put = ["v3", "put"] if api == "v3" else ["set"]

    for flags in [], ["--wait"]:
        status, printed = host.run_on_terminal(*remove, "/config", *flags, answer="n\n")
        assert status == REFUSED and "app on 1 host" in printed and "2 keys" in printed
        assert host.get() == "first"

    # Other keys, `--yes` and scripts get no question, so the answer `n` has no effect.
    host.ctl(*put, "/unwatched/a", "1")
    assert host.run_on_terminal(*remove, "/unwatched", answer="n\n")[0] == 0
    assert host.run_on_terminal(*remove, f"{PREFIX}/deep", "--yes", answer="n\n")[0] == 0
    host.hook.put("other", "deep/other")
    host.ctl(*remove, f"{PREFIX}/deep")

    assert host.run_on_terminal(*remove, "/config", answer="y\n")[0] == 0
    wait_for(lambda: host.hook.count("begins", "bad"), "the hook sees the removal")
