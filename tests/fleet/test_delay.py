"""The changes that a state hook acts on without its default delay. Needs root."""

import json
import time

import pytest
from fixture.fleet import Fleet, request
from fixture.hooks import HookHost
from fixture.processes import wait_for

KEY = "/config/app/value"
JSON = {"Content-Type": "application/json"}
WRITE = {"v2": ["set"], "v3": ["v3", "put"]}
BOTH_APIS = pytest.mark.parametrize("api", ["v2", "v3"])


def start(programs, processes, api, **settings):
    """Return a sole member, and a host whose hook has the default delay."""
    fleet = Fleet(programs, processes, 1)
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    host = HookHost(programs, processes, member.label, f"unix://{member.socket}", api)
    host.put("first")
    host.configure(**{"wait": None, "on_failure": None} | settings).start().wait_for("up to date", "first")
    return member, host


def put(member, key, value, ttl=None):
    form = f"value={value}&ttl={ttl}" if ttl else f"value={value}"
    assert request(member.as_root(), "PUT", f"/v2/keys{key}", form)[0] in (200, 201)


def list_served(host):
    return [value for _, event, value in host.read_journal() if event == "serves"]


def test_a_script_of_plain_writes_causes_one_reload_also_beside_a_heartbeat(programs, processes):
    member, host = start(programs, processes, "v2")
    put(member, "/config/app/leader", "n1", ttl=60)
    member.ctl("set", KEY, "second", "--wait")

    for number in range(50):
        put(member, KEY, f"v{number}")
        put(member, "/config/app/leader", "n1", ttl=60)
    host.wait_for("up to date", "v49")
    assert list_served(host) == ["first", "second", "v49"]


@pytest.mark.parametrize("guard", [{}, {"verify": "true"}])
def test_an_expiring_key_is_followed_at_once_without_half_of_a_script(programs, processes, guard):
    member, host = start(programs, processes, "v2", **guard)
    templates = [{"dest": str(host.file), "inline": "{{ get('/config/app/value') }}-{{ get('/config/app/leader', 'none') }}"}]
    host.configure(wait=None, on_failure=None, templates=templates, **guard).wait_for("up to date", "first-none")

    # The script runs until the leader is in force, and never rests for the default delay.
    put(member, KEY, "half")
    put(member, "/config/app/leader", "n1", ttl=60)
    while host.read() == "first-none":
        put(member, KEY, "half")
        time.sleep(0.05)
    put(member, KEY, "whole")

    host.wait_for("up to date", "whole-n1")
    assert list_served(host)[-3:] == ["first-none", "first-n1", "whole-n1"]


@pytest.mark.parametrize("value", ["a", "other"])
def test_a_key_that_loses_its_ttl_stays_in_the_file_while_that_write_waits(programs, processes, value):
    member, host = start(programs, processes, "v2")
    put(member, "/config/app/ban1", "a", ttl=600)
    templates = [{"dest": str(host.file), "inline": "{{ get('/config/app/ban1', 'none') }}-{{ get('/config/app/ban2', 'none') }}"}]
    host.configure(wait=None, on_failure=None, templates=templates).wait_for("up to date", "a-none")

    put(member, "/config/app/ban1", value)
    put(member, "/config/app/ban2", "b", ttl=600)
    while host.read() == "a-none":
        put(member, KEY, "busy")
        time.sleep(0.05)

    wait_for(lambda: f"{value}-b" in list_served(host), "the command has run for the permanent key")
    served = list_served(host)
    assert served[served.index("a-none"):] == list(dict.fromkeys(["a-none", "a-b", f"{value}-b"]))


def test_a_stream_of_expiring_keys_is_followed_once_a_second(programs, processes):
    member, host = start(programs, processes, "v2")
    host.configure(wait=None, on_failure=None, templates=[{"dest": str(host.file), "inline": "{{ get('/config/app/ban', 'first') }}"}])
    put(member, "/config/app/ban", "ready", ttl=60)
    host.wait_for("up to date", "ready")
    earlier = len(list_served(host))

    began = time.monotonic()
    for number in range(100):
        put(member, "/config/app/ban", f"ban{number}", ttl=60)
        time.sleep(0.05)
    host.wait_for("up to date", "ban99")

    # The default delay would have allowed no reload before the end of the stream.
    reloads = len(list_served(host)) - earlier
    assert 3 <= reloads <= time.monotonic() - began + 1


@BOTH_APIS
def test_only_an_apply_an_undo_and_an_awaited_key_are_whole(programs, processes, api):
    member, host = start(programs, processes, api)
    keys_file = processes.folder / "keys.yaml"
    keys_file.write_text(f"api: {api}\nkeys:\n  /config/app:\n    value: applied\n")

    def read_last_change():
        return json.loads(member.ctl("-o", "json", "history", "/config/app"))["changes"][0]

    def is_whole(*command, key="/config/app"):
        member.ctl(*command)
        index = read_last_change()["index"]
        query = {"scope": {"api": api, "keys": [key], "recursive": True}, "after": index - 1, "until": index}
        return json.loads(request(member.as_root(), "POST", "/v2/rollouts/whole", query, JSON)[1])

    assert is_whole("apply", keys_file)
    assert not is_whole(*WRITE[api], KEY, "plain")
    assert not is_whole(*WRITE[api], KEY, "noted", "-m", "one of several")
    assert is_whole(*WRITE[api], KEY, "awaited", "--wait")
    assert "file" not in read_last_change()
    assert is_whole("undo", str(read_last_change()["id"]))
    assert not is_whole(*WRITE[api], KEY, "elsewhere", "--wait", key="/config/other")
    host.wait_for("up to date", "elsewhere")


@BOTH_APIS
def test_an_awaited_key_passes_a_stream_of_plain_writes(programs, processes, api):
    member, host = start(programs, processes, api)
    job = processes.start("job", *host.etcdctl, *WRITE[api], KEY, "awaited", "--wait")

    # The stream ends before the longest default delay of 10 s, and never rests for the shortest one.
    end = time.monotonic() + 8
    while job.poll() is None and time.monotonic() < end:
        member.ctl(*WRITE[api], "/config/app/other", str(time.monotonic()))
    assert (job.poll(), host.read()) == (0, "awaited")


def test_a_written_wait_also_holds_for_expiring_keys(programs, processes):
    member, host = start(programs, processes, "v2", wait={"min": 2})
    put(member, KEY, "expiring", ttl=60)
    for number in range(10):
        put(member, KEY, f"v{number}", ttl=60)
    host.wait_for("up to date", "v9")
    assert list_served(host) == ["first", "v9"]
