"""What `diff` and `apply` say about templates, in a CI job that has no hook files and may not read the secrets. Needs root."""

import json
import re
import subprocess

import pytest
from fixture.fleet import Fleet, connect, request
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, wait_for

ROLES = "ci: {read: [/config/app/*], write: [/config/app/*]}\nother: {read: [/other/*]}\n"
SOURCE = "/config/app/conf.j2"
REFUSED = 4
DIFFERENT = 6


class Site:
    """A member with access control, its hook, and a client with CI's role."""

    def __init__(self, programs, processes, api):
        self.fleet = Fleet(programs, processes, 1, logging=())
        self.fleet.roles_file.write_text(ROLES)
        self.member = self.fleet.start_member(self.fleet.members[0]).wait_until_served()
        self.host = HookHost(programs, processes, "n1", f"unix://{self.member.socket}", api)
        self.ci = [programs / "etcdctl", *self.member.to_client_options(self.fleet.add_client("job", "ci"))]

    def start_hook(self, template=None, **settings):
        template = {"dest": str(self.host.file), "mode": "0600"} | (template or {"source-key": SOURCE})
        self.host.configure(templates=[template], command=None, on_failure=None, **settings).start()
        wait_for(self.list_hooks, "the hook is reported")

    def list_hooks(self, stream=None):
        status, body = request(stream or self.member.as_root(), "GET", "/v2/fleet/rendering-hooks")
        assert status == 200, body
        return json.loads(body)

    def run(self, verb, keys, *options, status=0):
        """Run `diff` or `apply` as CI, and return its stderr."""
        path = self.fleet.folder / "site.json"
        path.write_text(json.dumps({"api": self.host.api, "keys": {"/config/app": keys}}, indent=1))
        return call(*self.ci, verb, path, *options, status=status)


def call(*command, status=0):
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert done.returncode == status, done
    return done.stderr


@pytest.fixture
def api():
    return "v2"


@pytest.fixture
def site(programs, processes, api):
    return Site(programs, processes, api)


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_type_mistake_after_an_unreadable_secret_is_shown(site):
    site.start_hook(key=["/config/app", "/secrets/app"])
    secret = "{{ get('/secrets/app/certificate') + get('/secrets/app/key') }}\n"
    wrong = secret + "{% if get('/config/app/skip') %}skip-grant-tables{% endif %}"
    right = secret + "{% if get('/config/app/skip') | bool %}skip-grant-tables{% endif %}"
    site.run("apply", {"conf.j2": wrong, "skip": "some text"})

    # Only the value changes.
    for verb, status in ("diff", DIFFERENT), ("apply", 0):
        [line] = site.run(verb, {"conf.j2": wrong, "skip": "FALSE"}, "--no-values", status=status).splitlines()
        assert "warning: " in line and f"{SOURCE}:2: " in line
        assert "/config/app/skip" in line
        assert "FALSE" not in line

    assert site.run("diff", {"conf.j2": right, "skip": False}, status=DIFFERENT) == ""

    # A failure is certain unless it depends on the secret.
    assert "`wrokers`" in site.run("diff", {"conf.j2": secret + "{{ wrokers }}"}, "--strict", status=REFUSED)
    uncertain = "{% set db = json(get('/secrets/app/db')) %}\n{{ db.password }}"
    assert "note: " in site.run("diff", {"conf.j2": uncertain}, "--strict", status=DIFFERENT)


def test_certain_failures_are_refused(site):
    good = {"conf.j2": "{{ workers * 2 }}", "all.yml": "workers: 4", "port": 80}
    site.run("apply", good)
    site.start_hook(vars=["/config/app/all.yml", "/config/app/hosts/${host}.yml"])

    for change, place in [
        ({"conf.j2": "\n{{ workers | no_such_filter }}"}, f"{SOURCE}:2"),
        ({"conf.j2": "{{ get('/config/app/port') > 1024 }}"}, "/config/app/port"),
        ({"conf.j2": "{% if tls %}on{% endif %}"}, f"{SOURCE}:1"),
        ({"all.yml": "workers: [hunter2"}, "/config/app/all.yml"),
        ({"hosts/n1.yml": "- hunter2"}, "/config/app/hosts/n1.yml"),
    ]:
        message = site.run("apply", good | change, "--no-values", status=REFUSED)
        assert place in message
        assert "hunter2" not in message
    assert site.run("diff", good) == ""

    assert site.run("diff", good | {"conf.j2": "{% if tls %}on{% endif %}", "hosts/n1.yml": "tls: no"}, status=DIFFERENT) == ""
    assert "warning: /config/app/hosts/w9.yml" in site.run("diff", good | {"hosts/w9.yml": "["}, status=DIFFERENT)
    assert "this removes /config/app/all.yml" in site.run("diff", {"conf.j2": "x"}, status=DIFFERENT)

    undefined = good | {"conf.j2": "{{ 'hunter2' ~ wrokers }}"}
    assert "wrokers" in site.run("diff", undefined, status=DIFFERENT)
    assert "hunter2" not in site.run("diff", undefined, "--no-values", status=DIFFERENT)


def test_an_unknown_filter_in_a_branch_is_refused_once_it_is_reached(site):
    site.start_hook(strict=False)
    keys = {"conf.j2": "{% for net in ls('/config/app/nets') %}{{ net.value | no_such_filter }}{% endfor %}"}

    assert "no_such_filter" in site.run("apply", keys)
    assert "no_such_filter" in site.run("apply", keys | {"nets/a": "10.0.0.0/8"}, status=REFUSED)


def test_the_host_reports_the_mistakes_of_a_local_template(site):
    site.host.ctl("set", "/secrets/app/private-name", "yes")
    site.run("apply", {"workers": "yes"})
    text = "{{ 1 if get('/config/app/workers') }}\n{{ 1 if get('/secrets/app/private-name') }}"
    site.start_hook({"inline": text}, key=["/config/app", "/secrets/app"])
    wait_for(lambda: site.list_hooks()[0]["hosts"][0]["warnings"], "the warnings are reported")

    [line] = site.run("diff", {"workers": "yes"}).splitlines()
    assert "/config/app/workers" in line
    assert "reported by the hook app on n1" in line
    assert site.list_hooks(connect(site.member.port, site.fleet.add_client("stranger", "other"))) == []

    first, second = call(*site.host.etcdctl, "hook", "check", "--dir", site.host.hook_file.parent).splitlines()
    assert "/config/app/workers" in first
    assert "/secrets/app/private-name" in second


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_names_that_v2_hides_get_one_warning_each(site, api):
    keys = {"_dmarc": 1, "a_b": 2, "users/_apt": {"uid": 3, "_gid": 4}}

    warnings = re.findall(r"site.json:(\d+): (\S+) is hidden", site.run("apply", keys))

    assert warnings == ([("5", "/config/app/_dmarc"), ("8", "/config/app/users/_apt")] if api == "v2" else [])
