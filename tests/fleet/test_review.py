"""Mistakes that `diff` and `apply` find in hooks from keys, and where they point. Needs root."""

import json

import pytest
from fixture.fleet import request
from fixture.hook_group import HOOKS, OTHER_HOOKS, HookGroup
from fixture.keys_file import DIFFERENT, PREFIX
from fixture.processes import wait_for

REFUSED = 4
SECRET = "Zq7xK2vW"

FILES = {
    "site.yaml": """api: API
keys:
  /hooks/web:
    app: !file hook.yaml
  /config/app:
    value: one
    vars.yml: !file vars.yml
    hosts/w1.yml: "port: 81"
    conf: !file conf.j2
    block: |
      first
      {{ port + 1 }}
""",
    "hook.yaml": """key: [/config/app, /config/vault]
vars: [/config/app/vars.yml, "/config/app/hosts/${host}.yml"]
templates:
  - dest: SHARED/a
    source-key: /config/app/conf
  - dest: SHARED/b
    source-key: /config/app/block
  - dest: SHARED/c
    mode: "0600"
    inline: |
      {{ get('/config/vault/password') }}
      {{ get('/config/app/value') }} {{ port }}
command: echo started
verify: "true"
services: []
on-failure: rollback
rollout: {at-once: 1}
healthy-for: 0
wait: {min: 0}
files:
  - {dest: SHARED/d, copy: /config/app/value, mode: "0664"}
  - {dest: SHARED/e, copy-dir: /config/app/hosts, mode: "0664"}
""",
    "vars.yml": "port: 80\nname: web\n",
    "conf.j2": "first\n{{ name }}\n",
}

# The text to replace, its replacement, and the place and some words of the only warning.
MISTAKES = [
    ("{{ name }}", "{{ nmae }}", "conf.j2:2", "`nmae`"),
    ("port + 1", "prot", "site.yaml:12", "`prot`"),
    ("{{ port }}", "{{ port }", "hook.yaml:12", "unexpected `}`"),
    ("value: one", r'value: "a\nb"', "hook.yaml:12", "safe"),
    ("app/conf", "app/cnof", "hook.yaml:5", "/config/app/cnof has no value"),
    ("/config/vault]", "/config/vault, /private]", "hook.yaml:1", "w1 may not read /private"),
    ("services: []", "services: [web]", "hook.yaml:15", "matches no announcer on w1"),
    ("w1.yml", "w1.yaml", "site.yaml:8", "no host reads"),
    ("w1.yml", "w1.example.test.yml", "site.yaml:8", "no host reads"),
    ("name: web", "name: ENC[AES256_GCM,data:YQ==,iv:YQ==,tag:YQ==,type:str]", "vars.yml:2", "sops"),
    ("first\n{{ name }}", "$ANSIBLE_VAULT;1.1;AES256\n6162", "conf.j2:1", "ansible-vault"),
    ("0600", "0644", "hook.yaml:9", "world-readable"),
    ("source-key: /config/app/conf", "mode: '0644'\n    inline: x{{ ls('/config/vault')[0].value }}", "hook.yaml:5", "secret /config/vault/password"),
    ("get('/config/app/value')", "get('/config/app/vaule')", "hook.yaml:12", "vaule"),
    ("value: one", "value: $ANSIBLE_VAULT;1.1;AES256", "site.yaml:6", "ansible-vault"),
    ("services: []", "min-healthy: 2", "hook.yaml:15", "no turn or reboot can begin"),
    ("copy: /config/app/value", "copy: /config/app/vaule", "hook.yaml:21", "has no value"),
    ("copy: /config/app/value", "copy: /config/app/hosts", "hook.yaml:21", "use `copy-dir`"),
    ("copy: /config/app/value", "copy: /config/vault/password", "hook.yaml:21", "world-readable"),
    ("dir: /config/app/hosts", "dir: /config/app/hots", "hook.yaml:22", "has no keys"),
    ("dir: /config/app/hosts", "dir: /config/vault", "hook.yaml:22", "secret /config/vault/password"),
]

# The same for the mistakes that are refused.
REFUSALS = [
    ("echo started", "echo {{ port }}", "hook.yaml:13", "braces stay literal"),
    ("healthy-for: 0", "prepare: fetch {{ port }}", "hook.yaml:18", "braces stay literal"),
    ("SHARED/b", "SHARED/${host}", "hook.yaml:6", "placeholder"),
    ("SHARED/e", "SHARED/%H", "hook.yaml:22", "placeholder"),
    ("healthy-for: 0", "min-healthy: majority", "hook.yaml:18", "protects nothing"),
]


class Site(HookGroup):
    def __init__(self, programs, processes, api):
        super().__init__(programs, processes, api)
        self.ctl(*(["v3", "put"] if api == "v3" else ["set"]), "--secret", "/config/vault/password", stdin=SECRET)

    def edit(self, old="", new=""):
        for name, text in FILES.items():
            edited = text.replace(old, new).replace("API", self.api).replace("SHARED", str(self.shared))
            self.file.with_name(name).write_text(edited)
        return self.file

    def review(self, file, *options, status=DIFFERENT):
        """Return the lines of stderr, with paths that are relative to the checkout."""
        done = self.attempt("diff", file, *options)
        assert done.returncode == status and SECRET not in done.stderr, done
        return done.stderr.replace(f"{file.parent}/", "").splitlines()


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_each_mistake_gets_one_warning_at_its_line(programs, processes, api):
    site = Site(programs, processes, api)

    missed = []
    for old, new, place, words in MISTAKES:
        lines = site.review(site.edit(old, new))
        if len(lines) != 1 or not lines[0].startswith(f"{place}: warning: ") or words not in lines[0]:
            missed.append(f"{new}: {lines}")
    assert not missed, "\n".join(missed)

    for old, new, place, words in REFUSALS:
        line = site.review(site.edit(old, new), status=REFUSED)[0]
        assert f" {place}: " in line and words in line

    refused = site.attempt("-o", "json", "apply", site.edit("{{ port }}", "{{ port + 'a' }}"), "--strict")
    [finding] = json.loads(refused.stdout)["findings"]
    assert (finding["severity"], finding["file"], finding["line"]) == ("warning", f"{site.file.parent}/hook.yaml", 12)
    assert refused.returncode == REFUSED and site.list_changes() == []

    assert "not UTF-8" in site.review(site.edit("value: one", "value: !!binary /w=="), "--strict", status=REFUSED)[0]
    assert "conf.j2:2: " in site.review(site.edit("{{ name }}", "{% if %}"), status=REFUSED)[0]
    assert "hook.yaml:13: " in site.review(site.edit("command:", "comand:"), status=REFUSED)[0]
    assert site.review(site.edit(), "--strict") == []

    # One failure does not hide those of the other templates.
    places = [line.split(": ")[0] for line in site.review(site.edit("{{ port", "{{ prot"))]
    assert places == ["site.yaml:12", "hook.yaml:12"]

    [hidden] = site.review(site.edit("{{ port }}", f"{{{{ 1 | {SECRET} }}}}"), "--no-values")
    assert hidden.startswith("hook.yaml:12: warning: ")


def test_a_change_is_checked_against_the_hooks_of_another_file(programs, processes):
    site = Site(programs, processes, "v2")
    site.ctl("apply", site.edit(), "--strict", "--wait")

    other = site.file.with_name("other.yaml")
    other.write_text(f'keys:\n  /config/vault:\n    password: "{SECRET}\\n{SECRET}"\n')
    [line] = wait_for(lambda: site.review(other), "the host reports the hook", interval=0.3)
    assert line.startswith("other.yaml:3: warning: ") and f"template of {site.shared}/c" in line

    other.write_text(f"keys:\n  {HOOKS}:\n    log: '{{key: {PREFIX}, command: date}}'\n")
    line, _ = site.review(other, "--strict", status=REFUSED)
    assert line.startswith(f"other.yaml:2: warning: this removes the hook {HOOKS}/app of checkout/site.yaml")


def test_two_hooks_cannot_own_one_path_but_a_path_can_move(programs, processes):
    site = Site(programs, processes, "v2")
    site.ctl("apply", site.edit(), "--wait")

    def to_hook(name, **item):
        return json.dumps({"key": PREFIX, "files": [{"dest": str(site.shared / name), **item}]})

    other = site.file.with_name("other.yaml")
    for hook in to_hook("a", inline="x"), to_hook("d", absent=True), to_hook("a/below", link="x"):
        other.write_text(f"keys:\n  {OTHER_HOOKS}:\n    second: '{hook}'\n")
        [line] = site.review(other)
        assert line.startswith("other.yaml:3: warning: ") and f"{HOOKS}/app" in line and "both need" in line

    assert site.review(site.edit("app: !file", "renamed: !file")) == []


def test_only_an_absent_path_can_be_below_the_absent_path_of_another_hook(programs, processes):
    site = Site(programs, processes, "v2")
    site.ctl("apply", site.edit(), "--wait")
    other = site.file.with_name("other.yaml")

    def write_hooks(**inner):
        items = {"a": {"dest": f"{site.shared}/old/x", **inner}, "b": {"dest": f"{site.shared}/old", "absent": True}}
        hooks = {name: json.dumps({"key": PREFIX, "files": [item]}) for name, item in items.items()}
        other.write_text(json.dumps({"keys": {OTHER_HOOKS: hooks}}))

    write_hooks(inline="x")
    [line] = site.review(other)
    assert f"both need {site.shared}/old on" in line

    write_hooks(absent=True)
    assert site.review(other) == []
    site.ctl("apply", other, "--wait")


def test_doctor_and_hook_check_warn_of_an_exposed_secret(programs, processes):
    site = Site(programs, processes, "v2")
    template = {"dest": str(site.shared / "a"), "inline": "{{ get('/config/vault/password') }}", "mode": "0644"}
    file = site.commit(site.to_hook(key="/config/vault", templates=[template]))
    applied = site.attempt("apply", file, "--wait").stderr

    [host] = site.hosts
    wait_for(lambda: "gets the secret" in site.attempt("doctor").stdout, "doctor warns", interval=0.5)
    checked = site.attempt("hook", "check", "--dir", host.hook_file.parent, "--state-dir", host.state).stderr
    for text in applied, site.attempt("doctor").stdout, checked:
        assert text.count("gets the secret /config/vault/password") == 1 and SECRET not in text, text


def test_a_secret_that_looks_like_a_template_needs_a_copy(programs, processes):
    site = Site(programs, processes, "v2")
    site.ctl("set", "--secret", "/config/vault/password", stdin="ab{#cd#}ef")
    item = {"dest": str(site.shared / "a"), "mode": "0600"}

    def review(setting, **options):
        files = [item | {setting: "/config/vault/password"}]
        return site.review(site.commit(site.to_hook(key="/config/vault", templates=None, files=files)), **options)

    assert "use `copy: /config/vault/password`" in review("source-key", status=REFUSED)[0]
    assert review("copy") == []


def test_the_grant_that_a_warning_names_removes_it(programs, processes):
    site = Site(programs, processes, "v2")
    site.ctl("role", "revoke", "worker", "--path", "/services/*", "--write")
    file = site.edit("SHARED/a", "SHARED/announce.d/api.conf")

    [line] = site.review(file)
    assert line.startswith("hook.yaml:4: warning: w1 may not write ")
    assert line.endswith("role grant ROLE --path '/services/api/${host}' --readwrite")

    site.ctl("role", "grant", "worker", "--path", "/services/api/${host}", "--readwrite")
    assert site.review(file) == []


def test_a_hook_is_refused_for_a_host_that_is_too_old(programs, processes):
    group = HookGroup(programs, processes, "v2")
    old = group.fleet.start_worker("w2", group.fleet.make_token()).wait_until_served()

    # This hook service knows fewer settings than any supported one.
    source = {"api": "v2", "prefixes": [HOOKS], "index": 1, "schema": 3}
    loader = {"name": "hooks-from", "state": "up to date", "level": "ok", "hooksFrom": source}
    assert request(old.as_root(), "PUT", "/v2/local/status", {"source": "old", "ttl": 600, "hooks": [loader]})[0] < 300
    wait_for(lambda: '"w2"' in request(group.member.as_root(), "GET", "/v2/fleet/hook-prefixes")[1], "w2 reports")

    refusal = group.ctl("apply", group.commit(group.to_hook()), status=REFUSED)
    assert "needs a newer release on w2; upgrade" in refusal
    assert group.list_changes() == []
