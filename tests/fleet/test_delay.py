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


def restart(host, **settings):
    """Start the hook anew with other settings, which must render the same file."""
    host.kill()
    host.configure(**{"wait": None, "on_failure": None} | settings).start().wait_for("up to date", "first")


def render(host, inline):
    return [{"dest": str(host.file), "inline": inline}]


def stream_until(member, host, is_done, seconds):
    """Write an unread key, without ever resting for the default delay. Return whether `is_done` held in time."""
    end = time.monotonic() + seconds
    while not is_done() and time.monotonic() < end:
        if host.api == "v2":
            put(member, "/config/app/unread", time.monotonic())
        else:
            host.put(str(time.monotonic()), "unread")
        time.sleep(0.05)
    return is_done()


@pytest.mark.parametrize(
    ("api", "kind"),
    [("v2", "get"), ("v3", "get"), ("v2", "copy"), ("v2", "source-key"), ("v2", "confd"), ("v2", "verify"), ("v2", "written default")],
)
def test_a_new_value_of_the_only_key_skips_the_delay(programs, processes, api, kind):
    member, host = start(programs, processes, api)
    dest = str(host.file)
    settings = {
        "get": {},
        "copy": {"templates": None, "files": [{"dest": dest, "copy": KEY}]},
        "source-key": {"templates": [{"dest": dest, "source-key": KEY}]},
        "confd": {"templates": render(host, "{{ confd_resource(keys=['/config/app']).getv('/config/app/value') }}")},
        "verify": {"verify": "true"},
        "written default": {"wait": {"min": 1, "max": 10}},
    }
    restart(host, **settings[kind])

    # The stream ends before the longest default delay of 10 s.
    host.put("second")
    assert stream_until(member, host, lambda: "second" in list_served(host), 8)
    host.wait_for("up to date", "second")
    assert list_served(host).count("second") == 1


def test_a_hook_without_files_skips_the_delay_if_it_watches_one_key(programs, processes):
    member, host = start(programs, processes, "v2", key=KEY)
    restart(host, key=KEY, templates=None, once=True, command="echo >>runs")
    runs = host.flag("runs")
    earlier = len(runs.read_text())

    began = time.monotonic()
    for number in range(60):
        put(member, KEY, f"v{number}")
        time.sleep(0.05)
    assert 2 <= len(runs.read_text()) - earlier <= time.monotonic() - began + 1


@pytest.mark.parametrize(
    "inline",
    [
        "{{ get('/config/app/value') }}{{ get('/config/app/missing', '') }}",
        "{{ get('/config/app/value') }}{{ glob('/config/app/missing/*') | join }}",
        "{% for node in tree('/config/app/value') %}{% endfor %}{{ get('/config/app/value') }}",
        "{{ get('/config/app/value') }}{% if get('/config/app/value') != 'first' %}{{ get('/config/app/missing', '') }}{% endif %}",
    ],
    ids=["a missing key", "an empty glob", "a listing", "a key that only the new value reads"],
)
def test_fifty_writes_cause_one_reload_of_a_hook_that_reads_more(programs, processes, inline):
    member, host = start(programs, processes, "v2")
    restart(host, templates=render(host, inline))

    for number in range(50):
        put(member, KEY, f"v{number}")
        time.sleep(0.01)
    host.wait_for("up to date", "v49")
    assert list_served(host) == ["first", "v49"]


def test_the_removal_of_the_only_key_waits_for_its_next_value(programs, processes):
    member, host = start(programs, processes, "v2")
    templates = render(host, "{{ get('/config/app/value', 'none') }}")
    restart(host, templates=templates)

    member.ctl("rm", KEY)
    assert not stream_until(member, host, lambda: host.read() != "first", 1.5)
    put(member, KEY, "second")
    host.wait_for("up to date", "second")
    assert list_served(host) == ["first", "second"]

    member.ctl("rm", KEY)
    host.wait_for("up to date", "none")


def test_a_script_of_plain_writes_causes_one_reload_also_beside_a_heartbeat(programs, processes):
    member, host = start(programs, processes, "v2")
    templates = render(host, "{{ get('/config/app/value') }}{{ get('/config/app/suffix', '') }}")
    restart(host, templates=templates)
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
    templates = render(host, "{{ get('/config/app/value') }}{{ get('/config/app/suffix', '') }}")
    restart(host, templates=templates)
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
