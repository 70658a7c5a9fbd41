"""Event hooks whose commands fail, or that fall behind, and what the views say about them. Needs root."""

import json
import os
import signal
import subprocess
import urllib.request

import pytest
from fixture.fleet import Fleet, request, write_private
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, run, wait_for

EVENT_HOOK = {"templates": None, "wait": None, "on_failure": None, "recursive": True}

# It fails while the file fail-NAME exists for the key /config/app/NAME.
COMMAND = """name=${ETCD_WATCH_KEY##*/}
if [ -e "fail-$name" ]; then echo "no route for $name"; exit 7; fi
printf %s "$ETCD_WATCH_VALUE" >"value-$name"
echo "$ETCD_WATCH_ACTION $name" >>handled
"""

# The five retries take 31 s.
RETRIES_TIMEOUT = TIMEOUT + 31


@pytest.fixture
def start_host(programs, processes):
    """Start a secured member, and an event hook that reports to it."""

    def start(*options, api="v2", **settings):
        fleet = Fleet(programs, processes, 1, logging=())
        write_private(fleet.roles_file, "worker: {read: [/config/*]}\n")
        member = fleet.start_member(fleet.members[0], *options).wait_until_served()

        host = HookHost(programs, processes, "h", f"unix://{member.socket}", api)
        host.member = member
        host.configure(**{"command": COMMAND, **EVENT_HOOK, **settings}).start().wait_for("up to date", None)
        return host

    return start


def read_handled(host):
    path = host.folder / "handled"
    return path.read_text().splitlines() if path.exists() else []


def wait_for_handled(host, *expected):
    wait_for(lambda: len(read_handled(host)) >= len(expected), f"the hook has handled {expected}")
    assert read_handled(host) == list(expected)


def put_bytes(host, name, value):
    command = [*host.etcdctl, *(["v3", "put"] if host.api == "v3" else ["set"]), f"/config/app/{name}"]
    subprocess.run(command, input=value, stdout=subprocess.DEVNULL, timeout=TIMEOUT, check=True)


def put_many(host, name, values):
    for value in values:
        request(host.member.as_root(), "PUT", f"/v2/keys/config/app/{name}?value={value}")


def capture(host, *arguments):
    ended = subprocess.run([*host.etcdctl, *arguments], capture_output=True, text=True, timeout=TIMEOUT, check=False)
    return ended.stdout + ended.stderr


def read_first_page(daemon):
    return request(daemon.as_root(), "GET", "/v2/fleet/services")[1]


def list_views(host):
    """Return what the commands and the console's first page say about the hooks."""
    return [
        host.hook("status"),
        capture(host, "status"),
        capture(host, "host", "show", host.member.label),
        capture(host, "doctor", "--state-dir", host.state),
        read_first_page(host.member),
    ]


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_failed_event_is_retried_and_then_stays_failing(start_host, api):
    host = start_host(api=api)
    host.put("0", "gone")
    wait_for_handled(host, "set gone")

    flags = [host.flag("fail-a"), host.flag("fail-gone")]
    host.put("1", "a")
    host.ctl(*(["v3", "del"] if api == "v3" else ["rm"]), "/config/app/gone")
    host.put("2", "b")
    wait_for_handled(host, "set gone", "set b")
    wait_for(lambda: host.read_log().count("giving up") == 2, "the retries end", timeout=RETRIES_TIMEOUT)
    assert host.read_log().count("no route for a") == 6

    host.put("3", "b")
    wait_for_handled(host, "set gone", "set b", "set b")
    host.wait_for("failing", None, '"successes": 3')
    metrics = host.hook("metrics")
    assert 'oxetcd_hook_failing{hook="app"} 1' in metrics
    assert 'oxetcd_hook_failing_keys{hook="app"} 2' in metrics

    for flag in flags:
        flag.unlink()
    host.hook("retry", "app")
    wait_for_handled(host, "set gone", "set b", "set b", "delete gone", "set a")
    host.wait_for("up to date", None)
    assert "no failed change" in host.hook("retry", "app", status=1)


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_requested_retry_does_not_wait_for_other_keys(start_host, api):
    host = start_host(api=api, concurrency=2, command='case $ETCD_WATCH_KEY in */slow) touch busy; sleep 600;; esac\n' + COMMAND, timeout="20m")
    flag = host.flag("fail-a")
    host.put("1", "a")
    wait_for(lambda: "giving up" in host.read_log(), "the retries end", timeout=RETRIES_TIMEOUT)

    host.put("1", "slow")
    wait_for((host.folder / "busy").exists, "the hook is busy")
    flag.unlink()
    host.hook("retry", "app")
    wait_for_handled(host, "set a")

    host.put("1", "b")
    wait_for_handled(host, "set a", "set b")
    assert (host.folder / "value-a").read_text() == "1"


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_requested_retry_does_not_repeat_a_deletion_that_the_watch_delivers(start_host, api):
    host = start_host(api=api)
    names = [f"k{number:02}" for number in range(20)]
    flags = [host.flag(f"fail-{name}") for name in names]
    for name in names:
        host.put("1", name)
    wait_for(lambda: host.read_log().count("giving up") == len(names), "the retries end", timeout=RETRIES_TIMEOUT)

    # The hook then finds the deletions and the request at the same time.
    host.process.send_signal(signal.SIGSTOP)
    for name, flag in zip(names, flags, strict=True):
        flag.unlink()
        host.ctl(*(["v3", "del"] if api == "v3" else ["rm"]), f"/config/app/{name}")
    host.hook("retry", "app")
    host.process.send_signal(signal.SIGCONT)

    wait_for(lambda: "as requested" in host.read_log(), "the hook has read the request")
    host.put("1", "last")
    wait_for(lambda: "set last" in read_handled(host), "the hook has handled a later change")
    host.wait_for("up to date", None)
    assert sorted(read_handled(host)) == [*(f"delete {name}" for name in names), "set last"]


@pytest.mark.parametrize("cause", ["hook retry", "restart"])
@pytest.mark.parametrize(("server", "has_deletions"), [("oxetcd", False), ("etcd", True)], ids=["oxetcd", "etcd"])
def test_a_retry_runs_the_command_once_for_each_failed_v2_key(programs, processes, start_cluster, server, has_deletions, cause):
    options = {"is_upstream": True, "options": ["--enable-v2"]} if server == "etcd" else {}
    member = start_cluster(size=1, election_ms=None, **options).members[0]
    host = HookHost(programs, processes, "h", member.client_url)

    def send(method, name, query=""):
        sent = urllib.request.Request(f"{member.client_url}/v2/keys/config/app/{name}?{query}", method=method)
        urllib.request.urlopen(sent, timeout=TIMEOUT).close()

    host.put("0", "gone")
    host.configure(command=COMMAND, **EVENT_HOOK).start().wait_for("up to date", None)
    written = [f"written{number}" for number in range(10)]
    deleted = [f"deleted{number}" for number in range(10)] if has_deletions else []
    gone = ["gone"] if has_deletions else []
    flags = [host.flag(f"fail-{name}") for name in [*written, *deleted, *gone, "refreshed"]]
    for name in [*written, *deleted, "refreshed"]:
        send("PUT", name, "value=1&ttl=600")
    for name in gone:
        send("DELETE", name)
    wait_for(lambda: host.read_log().count("giving up") == len(flags), "the retries end", timeout=RETRIES_TIMEOUT)

    # The hook later finds these changes and the reason for its retry at the same time.
    if cause == "restart":
        host.process.terminate()
        host.process.wait(TIMEOUT)
    else:
        host.process.send_signal(signal.SIGSTOP)
    for name in written:
        send("PUT", name, "value=2&ttl=600")
    for name in deleted:
        send("DELETE", name)
    send("PUT", "refreshed", "refresh=true&prevExist=true&ttl=600")
    for flag in flags:
        flag.unlink()

    if cause == "restart":
        host.start()
    else:
        host.hook("retry", "app")
        host.process.send_signal(signal.SIGCONT)

    # No event follows for these keys, so only the retry can handle them.
    retried = {"set refreshed", *(f"delete {name}" for name in gone)}
    wait_for(lambda: retried <= set(read_handled(host)), "the unchanged keys are retried")
    host.put("1", "last")
    wait_for(lambda: "set last" in read_handled(host), "the hook has handled a later change")
    host.wait_for("up to date", None)
    changes = [*(f"set {name}" for name in written), *(f"delete {name}" for name in deleted)]
    assert sorted(read_handled(host)) == sorted([*changes, *retried, "set last"])


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_restart_retries_changes_that_have_failed_out_of_order(start_host, api):
    command = 'case $ETCD_WATCH_KEY in */slow) if mkdir busy; then sleep 600; fi; exit 0;; esac\n' + COMMAND
    host = start_host(api=api, concurrency=2, command=command, timeout="20m")
    host.put("0", "gone")
    wait_for_handled(host, "set gone")

    flags = [host.flag("fail-a"), host.flag("fail-gone")]
    host.put("1", "slow")
    wait_for((host.folder / "busy").exists, "the hook is busy")
    host.put("1", "a")
    host.ctl(*(["v3", "del"] if api == "v3" else ["rm"]), "/config/app/gone")
    wait_for(lambda: host.read_log().count("giving up") == 2, "the retries end", timeout=RETRIES_TIMEOUT)

    # The state is saved in order, so it has both failures once a later change has succeeded and is saved.
    host.put("1", "b")
    wait_for(lambda: "/config/app/b" in (host.state / "app.state").read_text(), "the state is saved")
    host.kill()
    for flag in flags:
        flag.unlink()

    host.start()
    wait_for(lambda: {"set a", "delete gone"} <= set(read_handled(host)), "both changes are retried")
    host.wait_for("up to date", None)


def test_a_retry_keeps_the_order_of_a_keys_changes(start_host):
    host = start_host()
    flag = host.flag("fail-a")
    host.put("1", "a")
    host.ctl("rm", "/config/app/a")
    host.wait_for("failing", None)

    flag.unlink()
    wait_for_handled(host, "set a", "delete a")
    host.wait_for("up to date", None)


def test_a_written_retry_changes_only_the_number_of_retries(start_host):
    host = start_host(retry=1)
    flag = host.flag("fail-a")
    host.put("1", "a")
    wait_for(lambda: "giving up" in host.read_log(), "the retries end")
    assert host.read_log().count("no route for a") == 2

    host.put("2", "b")
    wait_for(lambda: "set b" in read_handled(host), "another key is handled")
    host.wait_for("failing", None, '"successes": 1')

    flag.unlink()
    host.hook("retry", "app")
    host.wait_for("up to date", None)
    assert "set a" in read_handled(host)


def test_on_failure_continue_drops_a_failed_event(start_host):
    host = start_host(on_failure="continue")
    host.flag("fail-a")
    host.put("1", "a")
    host.wait_for("failing", None)
    assert 'oxetcd_hook_failing{hook="app"} 1' in host.hook("metrics")

    host.put("2", "b")
    host.wait_for("up to date", None)
    assert host.read_log().count("no route for a") == 1


@pytest.mark.parametrize("audience", ["root", "none"])
def test_every_view_has_the_failure_with_its_output(start_host, audience):
    host = start_host(show_output=audience)
    host.flag("fail-a")
    host.put("1", "a")
    wait_for(lambda: all("exit 7" in view for view in list_views(host)), "all views have the failure", interval=0.5)

    for view in list_views(host):
        assert ("no route for a" in view) == (audience == "root"), view
    for path in host.state.iterdir():
        assert not path.stat().st_mode & 0o044 or b"no route" not in path.read_bytes(), path


@pytest.mark.parametrize("audience", ["root", "readers"])
def test_a_reader_of_the_keys_sees_the_output_only_if_the_hook_allows_it(start_host, audience):
    host = start_host(show_output=audience)
    fleet = host.member.fleet
    worker = fleet.start_worker("w1", fleet.make_token()).wait_until_served()

    host.flag("fail-a")
    host.put("1", "a")
    wait_for(lambda: "exit 7" in read_first_page(worker), "the reader sees the failure", interval=0.3)
    assert ("no route for a" in read_first_page(worker)) == (audience == "readers")


@pytest.mark.parametrize("key", ["/config/app", "/config/app/token"], ids=["prefix", "key"])
def test_no_view_of_the_cluster_shows_a_secret_value_that_a_command_prints(start_host, key):
    host = start_host(key=key, command='echo "refused $ETCD_WATCH_VALUE"; exit 7')
    run(*host.etcdctl, "set", "--secret", "/config/app/token", stdin="hunter2")
    wait_for(lambda: "exit 7" in read_first_page(host.member), "the member has the failure", interval=0.3)

    for view in capture(host, "status"), capture(host, "host", "show", host.member.label), read_first_page(host.member):
        assert "refused ***" in view and "hunter2" not in view, view


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_value_arrives_with_all_its_bytes(start_host, api):
    host = start_host(api=api)
    values = {"latin": b"caf\xe9\xf0\x9f", "replacement": "\ufffd".encode()}
    for name, value in values.items():
        put_bytes(host, name, value)
    wait_for_handled(host, "set latin", "set replacement")
    for name, value in values.items():
        assert (host.folder / f"value-{name}").read_bytes() == value

    # The comparison of the keys at a start must find no difference.
    host.process.terminate()
    host.process.wait(TIMEOUT)
    host.start().wait_for("up to date", None)
    host.put("1", "last")
    wait_for_handled(host, "set latin", "set replacement", "set last")


@pytest.mark.parametrize(("value", "reason"), [(b"x" * 200_000, "longer than 128 KiB"), (b"a\0b", "NUL")], ids=["long", "nul"])
def test_a_value_that_no_variable_can_hold_fails_until_it_is_replaced(start_host, value, reason):
    host = start_host()
    put_bytes(host, "a", value)
    host.wait_for("failing", None, reason)

    host.process.terminate()
    host.process.wait(TIMEOUT)
    host.start().wait_for("failing", None, reason)
    assert read_handled(host) == []

    host.put("short", "a")
    wait_for_handled(host, "set a")
    host.wait_for("up to date", None)


def test_json_passes_values_that_no_variable_can_hold(start_host):
    host = start_host(json=True, command='wc -c >"length-$ETCD_WATCH_MODIFIED_INDEX"; echo "${ETCD_WATCH_KEY##*/}" >>handled')
    for byte in b"\0", b"\1":
        put_bytes(host, "tar", byte * 200_000)
    host.put("80", "port")

    wait_for_handled(host, "tar", "tar", "port")
    assert max(int(path.read_text()) for path in host.folder.glob("length-*")) > 2_400_000


def test_a_hook_with_a_pending_change_is_not_up_to_date(start_host):
    host = start_host(debounce="1h")
    host.put("1", "a")
    host.wait_for("running", None, "has_backlog")
    assert "a change is pending" in host.hook("status")


def test_a_state_hook_with_a_pending_change_is_not_up_to_date(programs, processes, start_cluster):
    host = HookHost(programs, processes, "h", start_cluster(size=1, election_ms=None).members[0].client_url)
    host.put("1")
    host.configure(wait={"min": "60s", "max": "60s"}).start().wait_for("up to date", "1")

    host.put("2")
    host.wait_for("running", "1", "has_backlog")


def test_skipped_changes_leave_a_warning(start_host):
    host = start_host("-watch-history", "10")
    host.process.terminate()
    host.process.wait(TIMEOUT)
    put_many(host, "a", range(30))
    put_many(host, "b", range(30))

    host.start().wait_for("up to date", None, '"skips"')
    wait_for(lambda: all("skipped changes" in view for view in list_views(host)), "all views warn", interval=0.5)
    assert (host.folder / "value-a").read_text() == "29"
    assert 'oxetcd_hook_skips_total{hook="app"} 1' in host.hook("metrics")


@pytest.mark.parametrize(("key", "skips"), [("/config/app/a", 1), ("/elsewhere", 0)])
def test_a_gap_before_the_remaining_events_of_a_key_counts_if_it_has_changed_there(start_host, key, skips):
    host = start_host("-watch-history", "10")
    host.put("first", "a")
    wait_for(lambda: "set a" in read_handled(host), "the hook knows the key")
    host.process.terminate()
    host.process.wait(TIMEOUT)

    for number in range(30):
        request(host.member.as_root(), "PUT", f"/v2/keys{key}", f"value=missed{number}")
    put_many(host, "a", range(3))

    host.start()
    wait_for(lambda: (host.folder / "value-a").read_text() == "2", "the hook has caught up")
    host.wait_for("up to date", None)
    assert host.read_status().get("skips", {}).get("count", 0) == skips


def test_a_frozen_hook_service_is_not_up_to_date(start_host):
    host = start_host()
    host.process.send_signal(signal.SIGSTOP)
    try:
        assert host.read_status()["status"] == "not responding"
        assert 'oxetcd_hook_failing{hook="app"} 1' in host.hook("metrics")
        wait_for(lambda: "hook app on" in capture(host, "status"), "status names the hook", interval=1)
    finally:
        host.process.send_signal(signal.SIGCONT)
    assert host.read_status()["status"] == "up to date"


def test_a_log_that_nobody_reads_holds_up_only_the_command_that_fills_it(start_host):
    host = start_host()
    host.process.terminate()
    host.process.wait(TIMEOUT)
    flood = host.hook_file.with_name("flood.yaml")
    flood.write_text("key: /flood\ninitial: true\ncommand: touch flooding; head -c 20000000 /dev/zero; touch flooded\n")
    flood.chmod(0o644)
    host.ctl("set", "/flood", "1")

    unread, log = os.pipe()
    command = [*host.etcdctl, "hook", "run", "--all", "--dir", "hooks.d", "--state-dir", "state"]
    with subprocess.Popen(command, cwd=host.folder, stdout=log, stderr=log) as service:
        try:
            wait_for((host.folder / "flooding").exists, "the flood begins")
            flag = host.flag("fail-a")
            host.put("1", "a")
            wait_for(lambda: "no route for a" in host.hook("status"), "the other hook has failed", interval=0.3)
            flag.unlink()
            wait_for_handled(host, "set a")
            assert not (host.folder / "flooded").exists()
        finally:
            service.kill()
            os.close(unread)
            os.close(log)


def test_the_status_of_one_hook_names_the_change_that_wrote_each_file(programs, processes, start_cluster):
    host = HookHost(programs, processes, "h", start_cluster(size=1, election_ms=None).members[0].client_url)
    other = host.folder / "other.conf"
    templates = [
        {"dest": str(host.file), "inline": "{{ get('/config/app/value') }}"},
        {"dest": str(other), "inline": "{{ get('/config/app/other') }}"},
    ]
    host.put("0")
    host.put("0", "other")
    host.configure(templates=templates).start().wait_for("up to date", "0")

    host.ctl("set", "/config/app/other", "1", "-m", "for the other file")
    wait_for(lambda: other.read_text() == "1", "the other file is written")
    host.ctl("set", "/config/app/value", "2", "-m", "a good value")
    host.wait_for("up to date", "2")
    host.ctl("set", "/config/app/value", "bad", "-m", "a bad value")
    host.wait_for("rolled back", "2")

    rows = {line.split()[0]: line for line in host.hook("status", "app").splitlines() if line.startswith("/")}
    assert rows[str(host.file)].endswith("a good value")
    assert rows[str(other)].endswith("for the other file")
    assert "has not run" in host.hook("status", "nobody", status=1)

    [listed] = json.loads(host.hook("list", "--dir", host.hook_file.parent, "-o", "json"))
    assert listed["files"] == [str(host.file), str(other)]
    assert listed["command"].startswith("/bin/sh")
