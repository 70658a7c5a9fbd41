"""Hooks with several keys, templates in keys, the variable `host`, and secret values. Needs root."""

import itertools
import json
import os
import shutil
import subprocess

import pytest
import yaml
from fixture.fleet import Fleet, Host, repeating, request
from fixture.gateway import encode
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, run, wait_for

KEYS = ["/config/app", "/secrets/app"]
SOURCE, PASSWORD = "/config/app/app.conf", "/secrets/app/password"
BOTH = "{{ get('/config/app/value') }} {{ get('/secrets/app/password', 'none') }}"

# The fixtures read /config/a to see that a worker is served.
ROLES = """worker: {read: [/config/a, /config/app/*, /secrets/app/*]}
ci: {read: [/config/app/*], write: [/config/app/*]}
other: {read: [/config/a]}
"""

both_keyspaces = pytest.mark.parametrize("api", ["v2", "v3"])


class Site:
    """A member with its hook service, `host`. A secured one also has a `worker`, which may read only the hook's keys."""

    def __init__(self, programs, processes, api, is_secured):
        self.api, self.fleet = api, Fleet(programs, processes, 1, logging=())
        self.member = member = self.fleet.members[0]
        self.fleet.roles_file.write_text(ROLES)
        (self.fleet.start_member(member) if is_secured else member.start()).wait_until_served()
        self.host = self.add_host(member)
        if is_secured:
            self.worker = self.add_host(self.fleet.start_worker("w1", self.fleet.make_token()).wait_until_served())

    def add_host(self, daemon):
        return HookHost(self.fleet.programs, self.fleet.processes, daemon.label, f"unix://{daemon.socket}", self.api)

    def write(self, keys):
        """Set keys, or remove those without a value, in one transaction."""
        if self.api == "v2":
            steps = [{"key": key} | ({"action": "set", "value": value} if value else {"action": "delete"}) for key, value in keys.items()]
            path, body = "/v2/txn", {"then": steps}
        else:
            puts = [{"request_put": {"key": encode(key), "value": encode(value)}} for key, value in keys.items() if value]
            removals = [{"request_delete_range": {"key": encode(key)}} for key, value in keys.items() if not value]
            path, body = "/v3/kv/txn", {"success": puts + removals}
        status, text = request(self.member.as_root(), "POST", path, body, {"Content-Type": "application/json"})
        assert status == 200, text

    def save(self, keys):
        """Write a file for `diff` and `apply`, and return its path."""
        path = self.fleet.folder / "site.json"
        path.write_text(json.dumps({"api": self.api, "keys": keys}))
        return path

    def read_rollout(self):
        return next(iter(json.loads(self.host.ctl("-o", "json", "rollout", "status"))["rollouts"]), {"hosts": []})

    def list_template_keys(self):
        return [use["key"] for use in json.loads(request(self.member.as_root(), "GET", "/v2/fleet/templates")[1])]


@pytest.fixture
def api():
    return "v2"


@pytest.fixture
def site(programs, processes, api):
    return Site(programs, processes, api, is_secured=False)


@pytest.fixture
def secured(programs, processes, api):
    return Site(programs, processes, api, is_secured=True)


def configure(host, inline=None, **settings):
    text = {"inline": inline} if inline else {"source-key": SOURCE}
    return host.configure(**{"key": KEYS, "templates": [{"dest": str(host.file), "mode": "0600"} | text]} | settings)


def call(host, *arguments, status=0):
    """Return the output and the messages of etcdctl."""
    done = subprocess.run([*host.etcdctl, *arguments], capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout + done.stderr


def preview(host, status=0):
    return call(host, "hook", "run", "--once", "--dir", host.hook_file.parent, "--state-dir", host.state, "app", status=status)


def check(host, status=0):
    return call(host, "hook", "check", "--dir", host.hook_file.parent, status=status)


def list_served(host):
    return [value for _, event, value in host.read_journal() if event == "serves"]


@both_keyspaces
def test_several_keys_are_rendered_from_one_state(secured):
    numbers, worker = itertools.count(1), secured.worker
    names = "{{ ls('/config/app') | join(' ', 'name') }} {{ ls('/secrets/app') | join(' ', 'name') }}"

    def rename():
        number = next(numbers)
        secured.write({f"{key}/{number}": "x" for key in KEYS} | {f"{key}/{number - 1}": None for key in KEYS})
        return number

    secured.write({f"{key}/0": "x" for key in KEYS})
    configure(worker, names, on_failure=None).start()
    with repeating(rename) as written:
        wait_for(lambda: len(list_served(worker)) >= 10, "the hook renders beside the writer")
    worker.wait_for("up to date", f"{written[-1]} {written[-1]}")
    assert all(line.split() == line.split()[:1] * 2 for line in list_served(worker))


@both_keyspaces
@pytest.mark.parametrize("keys", [KEYS[:1], KEYS], ids=["one", "several"])
def test_no_file_has_a_part_of_a_large_change(site, keys):
    values = "(" + " + ".join(f"ls('{key}')" for key in keys) + ") | map(attribute='value') | list"
    host = configure(site.host, f"{{% set all = {values} %}}{{{{ all | unique | join }}}}{{{{ all | length }}}}", key=keys)
    host.start().wait_for("up to date", "0")
    expected = ["0"]
    for value, count in [("a", 1200), ("b", 600)]:
        host.ctl("apply", site.save({key: {f"k{number}": value for number in range(count)} for key in KEYS}))
        expected.append(f"{value}{count * len(keys)}")
        host.wait_for_count("serves", expected[-1])
    assert list_served(host) == expected


@both_keyspaces
def test_a_missing_or_broken_template_halts_at_one_host(secured):
    hosts = [secured.host, secured.worker]
    secured.write({SOURCE: BOTH, "/config/app/value": "1", PASSWORD: "old"})
    for host in hosts:
        configure(host, rollout={"at-once": 1}).start().wait_for("up to date", "1 old")
    for template, cause, password in [("\n{% if %}", f"{SOURCE}:2: ", "old"), (None, f"the template key {SOURCE} has no value", "old!")]:
        secured.write({SOURCE: template})
        assert cause in secured.host.ctl("rollout", "wait", KEYS[0], status=5)
        name = secured.read_rollout()["halt"]["host"]
        for host in hosts:
            host.wait_for("failing" if host.name == name else "halted", f"1 {password}")
        secured.write({SOURCE: BOTH, PASSWORD: f"{password}!"})
        secured.host.ctl("rollout", "wait", KEYS[0])
        assert [host.read() for host in hosts] == [f"1 {password}!"] * 2


@pytest.mark.parametrize("api", ["v3"])
def test_a_host_that_misses_a_part_of_a_further_key_takes_no_turn(secured):
    secured.host.ctl("role", "grant", "worker", "--read", "--key", "/token")
    secured.write({"/config/app/value": "1", "/token": "t"})
    worker = configure(secured.worker, "{{ get('/token') }}", key=[KEYS[0], "/token"], rollout={"at-once": 1})
    worker.start().wait_for("partly up to date", "t")
    secured.write({"/token": "u", "/token/unreadable": "x"})
    worker.wait_for("failing", "t", "grant it the prefix /token")


@both_keyspaces
def test_an_unreadable_further_key_is_named(secured):
    configure(secured.worker, "x", key=[KEYS[0], "/other"]).start().wait_for("waiting for the cluster", None, "/other")


@both_keyspaces
def test_a_hook_is_held_until_each_of_its_keys_is_back(site):
    site.write({"/config/app/value": "1", PASSWORD: "old"})
    configure(site.host, BOTH).start().wait_until_settled("1 old")
    site.host.kill()
    site.member.stop()
    shutil.rmtree(site.member.data)
    site.member.start().wait_until_served()
    site.write({"/config/app/value": "2"})
    site.host.start().wait_for("held", "1 old", '"missing": 1')
    site.write({PASSWORD: "new"})
    site.host.wait_for("up to date", "2 new")


def test_an_added_key_keeps_the_last_good_files(site):
    site.write({"/config/app/value": "1", PASSWORD: "bad"})
    host = site.host.configure().start()
    host.wait_until_settled("1")
    configure(host, f"{{{{ get('{PASSWORD}') }}}}").wait_for("rolled back", "1")


def test_a_stored_template_reads_only_the_keys_and_the_environment_of_its_hook(site, monkeypatch):
    monkeypatch.setenv("TOKEN", "of-the-service")
    text = "{{ env('HOST') }} {{ env('TOKEN', '-') }} {{ confd_resource(keys=[], prefix='/config/app').getenv('TOKEN', '-') }} " + BOTH
    site.write({SOURCE: "\ufeff" + text, "/config/app/value": "{{ 1 }}"})
    assert "+n1 - - {{ 1 }} none\n" in preview(configure(site.host))
    assert "+n1 of-the-service of-the-service " in preview(configure(site.host, text))
    for text, cause in [
        ("{{ get('/secrets/other') }}", "is not below /config/app or /secrets/app"),
        (f"{{% include '{site.host.hook_file}' %}}", "unknown statement include"),
    ]:
        site.write({SOURCE: text})
        assert cause in check(configure(site.host), status=1)


@pytest.mark.parametrize("api", ["v3"])
def test_a_stored_template_is_text_of_a_bounded_size(site):
    for value, cause in [(b"x" * (2**20 + 1), "1 MiB"), (b"a\xff", "UTF-8")]:
        subprocess.run([*site.host.etcdctl, "v3", "put", SOURCE], input=value, timeout=TIMEOUT, check=True)
        error = check(configure(site.host), status=1)
        assert f"{SOURCE}: not usable as a template" in error and cause in error


@both_keyspaces
def test_apply_refuses_a_template_that_does_not_parse(secured):
    secured.write({SOURCE: "good"})
    configure(secured.worker).start()
    wait_for(secured.list_template_keys, "the worker reports its template")
    ci = secured.member.to_client_options(secured.fleet.add_client("ci", "ci"))
    error = secured.fleet.ctl(*ci, "apply", secured.save({KEYS[0]: {"app.conf": "\n{% if %}"}}), status=4)
    assert f"{SOURCE}:2: " in error and "the hook app on w1" in error
    assert "1 added\n" in secured.fleet.ctl(*ci, "apply", secured.save({KEYS[0]: {"app.conf": "good", "text": "{% if %}"}}))
    other = secured.fleet.start_worker("w2", secured.fleet.make_token(role="other")).wait_until_served()
    assert request(other.as_root(), "GET", "/v2/fleet/templates") == (200, "[]")


def test_with_access_control_the_template_of_an_unproven_host_counts_only_for_root(site):
    site.write({SOURCE: "good"})
    worker = site.add_host(Host(site.fleet, "w1").start("-proxy", "on", "-peers", site.fleet.peers).wait_until_served())
    configure(worker, rollout={"at-once": 1}).start().wait_for("up to date", "good")
    wait_for(lambda: SOURCE in request(site.member.as_root(), "GET", "/v2/fleet")[1], "the worker reports its template")
    assert site.list_template_keys() == [SOURCE]
    site.host.ctl("user", "add", "root:password")
    site.host.ctl("auth", "enable")
    assert site.list_template_keys() == []
    worker.kill()
    worker.start("-u", "root:password")
    wait_for(site.list_template_keys, "the hook takes a step as root")
    assert "the hook app on w1" in call(site.host, "apply", site.save({KEYS[0]: {"app.conf": "{% if %}"}}), status=4)


@both_keyspaces
def test_diff_renders_the_files_that_apply_causes(site):
    site.write({SOURCE: "old\n", "/config/app/gone/a": "1", "/config/app/flat": "1", PASSWORD: "pw"})
    host = configure(site.host).start()
    host.wait_for("up to date", "old\n")
    template = BOTH + " {{ ls('/config/app') | join(',', 'name') }} {{ host.name }}\n"
    public = template.replace(BOTH, "{{ get('/config/app/value') }}")
    path = site.save({KEYS[0]: {"app.conf": public, "value": "2", "flat/b": "1"}})
    diff, expected = ["diff", path, "--render", "--hooks-dir", host.hook_file.parent], "2 pw app.conf,flat,value n1\n"
    assert "    -old\n    +2 app.conf,flat,value n1\n" in call(host, *diff, status=6)
    hidden = call(host, *diff, "--no-values", status=6)
    assert f"{host.file} would change" in hidden and "app.conf,flat" not in hidden

    site.save({KEYS[0]: {"app.conf": template, "value": "2", "flat/b": "1"}})
    hidden = call(host, *diff, status=6)
    assert "a diff could show a secret" in hidden and " pw " not in hidden
    host.ctl("apply", path, "--take-over")
    host.wait_for("up to date", expected)
    site.save({KEYS[0]: {"app.conf": template}})
    assert "no value, and no default, for `get('/config/app/value')`" in call(host, *diff, status=1)


def test_a_key_for_one_host_is_a_canary(secured):
    text = "{{ get('/config/app/hosts/' ~ host.name, get('/config/app/value')) }} {{ host.address }}"
    secured.write({SOURCE: text, "/config/app/value": "old", "/config/app/hosts/w1": "new"})
    for host, expected in [(secured.host, "old 127.0.0.1"), (secured.worker, "new 127.0.0.1")]:
        assert check(configure(host)) == ""
        assert f"+{expected}\n" in preview(host)
        host.start().wait_for("up to date", expected)


def test_a_hook_waits_for_a_late_daemon_to_name_its_host(site):
    daemon = Host(site.fleet, "w1")
    host = HookHost(site.fleet.programs, site.fleet.processes, "w1", f"unix://{daemon.socket}")
    configure(host, "{{ host.name }}", rollout={"at-once": 1}).start().wait_for("waiting for the cluster", None)
    daemon.start("-proxy", "on", "-peers", site.fleet.peers)
    host.wait_for("up to date", "w1")


def test_a_template_keeps_its_own_variable_host(site):
    site.write({"/config/app/a": "1"})
    for text, expected in [
        ("{{ host | default('*') }}", "*"),
        ("{% if false %}{% set host = node('/config/app/a') %}{% endif %}{{ host.name if host is defined else '*' }}", "*"),
        ("{% for host in ls('/config/app') if host.name %}{{ host.name }}{% endfor %}{{ host is defined }}", "afalse"),
        ("{% macro show(host) %}{{ host.name }}{% endmacro %}{{ show({'name': 'm'}) }}{{ host is defined }}", "mfalse"),
        ("{% for host in ls('/config/app') %}{{ host.name }}{% endfor %}{{ host['name'][:1] }}", "an"),
        ("{% set host = host.name %}{{ host }} {{ host is host }}", "n1 true"),
        ("{% macro own() %}{{ host.name }}{% endmacro %}{{ own() }}", "n1"),
    ]:
        assert f"+{expected}\n" in preview(configure(site.host, text, key=KEYS[0])), text


def test_etcd_serves_several_keys_and_no_default_hides_that_it_has_no_host(programs, processes, start_cluster):
    member = start_cluster(is_upstream=True, size=1).members[0]
    host = HookHost(programs, processes, "h", member.client_url, "v3")
    host.put("1")
    assert "`host` needs the etcd of this host" in preview(configure(host, "{{ host.name | default('x') }}"), status=1)
    configure(host, BOTH).start().wait_for("up to date", "1 none")
    host.ctl("v3", "put", PASSWORD, "pw")
    host.wait_for("up to date", "1 pw")


def test_mistakes_in_a_hook_file_are_named(site):
    def stored(key, **more):
        return {"templates": [{"dest": str(site.host.file), "source-key": key} | more]}

    site.write({SOURCE: "{% if get('/config/app/debug', 'false') %}{% endif %}"})
    for settings, text, status in [
        ({"key": []}, "from 1 to 16 keys", 1),
        ({"key": ["/config", "config/app/"]}, "none is at or below another", 1),
        ({"templates": None, "wait": None, "on_failure": None}, "a list needs `templates` or `once: true`", 1),
        ({"recursive": False}, "a key that the hook watches", 1),
        (stored("/config/app2/t"), "a key that the hook watches", 1),
        (stored("/config/app/_t"), "a key that the hook watches", 1),
        (stored("config/app/t") | {"api": "v3"}, "a key that the hook watches", 1),
        (stored("/config/app/../t"), "without //, . or ..", 1),
        (stored(SOURCE, inline="x"), "found more than one", 1),
        ({}, f"error: cannot render {SOURCE}:1: the condition", 1),
        ({"key": [KEYS[0], "/hosts/$hostname"], "strict": False}, "warning: `key` is used as it is written", 0),
    ]:
        assert text in check(configure(site.host, **settings), status), settings


def test_a_cloud_config_has_several_keys_and_a_stored_template(programs, folder):
    hook = {"key": KEYS, "templates": [{"dest": "/etc/app.conf", "source-key": SOURCE}]}
    document = yaml.safe_dump({"coreos": {"exec-watch": [hook | {"name": "app"}]}})
    (folder / "user-data").write_text("#cloud-config\n" + document.replace("source-key", "source_key"))
    run(programs / "etcd-cloudinit", "--from-file", folder / "user-data", "--root", folder)
    assert yaml.safe_load((folder / "etc/etcd/hooks.d/app.yaml").read_text()) == hook


@both_keyspaces
def test_a_secret_is_not_printed_and_loses_its_final_newline(site):
    etcdctl = site.host.etcdctl
    put, get, printed = (["set"], ["get"], "") if site.api == "v2" else (["v3", "put"], ["v3", "get", "--print-value-only"], "OK\n")
    for typed, stored in [("pw\n", "pw"), (" pw \r\n", " pw "), ("a\nb\n\n", "a\nb\n"), ("pw", "pw")]:
        assert run(*etcdctl, *put, "--secret", PASSWORD, stdin=typed) == printed
        assert subprocess.check_output([*etcdctl, *get, PASSWORD], timeout=TIMEOUT).decode() == stored + "\n"
    assert "pw" not in run(*etcdctl, "-o", "json", *put, "--secret", PASSWORD, stdin="pw")
    for options, typed, cause in [([], "\n", "Value required"), (["--debug"], "pw", "would print the value")]:
        command = [*etcdctl, *options, *put, "--secret", PASSWORD]
        done = subprocess.run(command, input=typed, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert done.returncode and cause in done.stderr


def test_the_prompt_hides_a_secret_and_stores_no_part_of_one(site):
    for typed, status in [(b"pw\n", 0), (b"pw1\npw2", 1), (b"pw" * 2500 + b"\n", 1)]:
        keyboard, terminal = os.openpty()
        command = [*site.host.etcdctl, "set", "--secret", PASSWORD]
        with subprocess.Popen(command, stdin=terminal, stdout=terminal, stderr=terminal) as process, open(keyboard, "r+b", 0) as user:
            os.close(terminal)
            assert user.read(100) == b"Value: "
            user.write(typed)
            assert process.wait(TIMEOUT) == status
            assert b"pw" not in user.read(4096)
    assert site.host.ctl("get", PASSWORD) == "pw\n"
