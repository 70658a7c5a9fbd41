"""`etcdctl render`, alone and beside a running hook. Needs root."""

import json
import os
import stat
import subprocess

import pytest
from fixture.fleet import Fleet
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, run, wait_for

NOBODY = 65534


class Checkout:
    """A folder with keys files and `hooks.d`. Its endpoint does not exist."""

    def __init__(self, programs, folder):
        self.etcdctl = [programs / "etcdctl", "-C", f"unix://{folder}/none.sock"]
        self.folder = folder
        self.out = folder / "out"
        (folder / "hooks.d").mkdir()

    def save(self, name, content):
        path = self.folder / name
        path.write_text(content if isinstance(content, str) else json.dumps(content))
        return path

    def render(self, *arguments, status=0):
        command = [*self.etcdctl, "render", "site.yaml", "--out", "out", *arguments]
        done = subprocess.run(command, cwd=self.folder, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert done.returncode == status, done
        return done


@pytest.fixture
def checkout(programs, folder):
    checkout = Checkout(programs, folder)
    checkout.save("site.yaml", {"keys": {"/c": {"workers": 4}}})
    return checkout


def make_hook(dest, text, check=None, **settings):
    template = {"dest": dest, "inline": text} | ({"check": check} if check else {})
    return {"key": "/c", "templates": [template]} | settings


def read_files(root):
    """Return the content and the mode of each file below a folder."""
    files = (path for path in root.rglob("*") if path.is_file())
    return {str(path.relative_to(root)): (path.read_bytes(), stat.S_IMODE(path.stat().st_mode)) for path in files}


def test_a_named_host_gets_its_files_from_any_checkout(checkout):
    checkout.save("site.yaml", {"keys": {"/c": {"all.yml": "workers: 4", "w1.yml": "workers: 6", "password": "first"}}})
    checkout.save("more.yaml", {"keys": {"/c": {"password": "later"}, "/services": {"a": "10.0.0.9:80"}}})
    text = "{{ host.name }} {{ host.address }} {{ workers * 2 }} {{ get('/c/password') }} {{ ls('/services')[0].value }}"
    template = {"dest": "/etc/web.conf", "source": "web.j2", "mode": "0640", "owner": "no-such-user", "check": "touch ran"}
    hook = {"key": ["/c", "/services"], "vars": ["/c/all.yml", "/c/${host}.yml"], "templates": [template]}
    hook |= {"user": "no-such-user", "command": "touch ran", "check": "touch ran", "verify": "touch ran"}
    for path in checkout.save("hooks.d/web.j2", text), checkout.save("hooks.d/web.yaml", hook):
        os.chown(path, NOBODY, NOBODY)
        path.chmod(0o666)

    for name, workers in ("w1", 12), ("w2", 8):
        done = checkout.render("more.yaml", "--host", name, "--address", "10.0.0.7")
        assert (done.stdout, done.stderr) == ("out/etc/web.conf\n", "")
        assert read_files(checkout.out) == {"etc/web.conf": (f"{name} 10.0.0.7 {workers} later 10.0.0.9:80".encode(), 0o640)}
    assert stat.S_IMODE(checkout.out.stat().st_mode) == 0o700
    assert not (checkout.folder / "ran").exists()

    assert "--host" in checkout.render("more.yaml", status=1).stderr
    assert "--address" in checkout.render("more.yaml", "--host", "w1", status=1).stderr
    assert "no keys file has /services" in checkout.render("--host", "w1", "--address", "10.0.0.7", status=1).stderr


def test_hooks_in_keys_are_strict_and_read_no_local_file(checkout):
    doubled = "{{ get('/c/workers') * 2 }}"
    hooks = {
        "lax.yaml": make_hook("/lax", doubled, strict=False),
        "local": {"key": "/c", "templates": [{"dest": "/local", "source": str(checkout.save("private", "x"))}]},
        "path": make_hook("/path", "{{ env('PATH', 'unset') }}"),
        "strict": make_hook("/strict", doubled),
    }
    checkout.save("hooks.yaml", {"keys": {"/hooks/web": {name: json.dumps(hook) for name, hook in hooks.items()}}})

    done = checkout.render("hooks.yaml", "--hooks-from", "/hooks/web", "-o", "json", status=1)

    results = {result["name"]: result for result in json.loads(done.stdout)["hooks"]}
    assert results["lax"]["warnings"] == []
    assert "/c/workers" in results["strict"]["error"]
    assert "cannot read a local file" in results["local"]["error"]
    assert read_files(checkout.out) == {"lax": (b"44", 0o644), "path": (b"unset", 0o644)}


@pytest.mark.parametrize("is_secret", [False, True])
def test_checks_see_all_files_and_print_no_secret(checkout, is_secret):
    checkout.save("site.yaml", {"secret": is_secret, "keys": {"/c": {"password": "hunter2"}}})
    checkout.save("hooks.d/a.yaml", make_hook("/etc/a", "a", check='test -s "$(dirname {{path}})/b"'))
    checkout.save("hooks.d/b.yaml", make_hook("/etc/b", "{{ get('/c/password') }}", check="cat {{path}}; exit 3"))

    done = checkout.render("--check", status=1)

    assert done.stdout == "out/etc/a\nout/etc/b\n"
    assert f"b: error: the check of {checkout.out}/etc/b exited with code 3" in done.stderr
    assert "a: error" not in done.stderr
    assert ("hunter2" in done.stderr) != is_secret


def test_links_do_not_lead_out_of_the_directory(checkout):
    outside = checkout.save("outside", "untouched")
    checkout.out.mkdir()
    (checkout.out / "file").symlink_to(outside)
    (checkout.out / "up").symlink_to("..")
    checkout.save("hooks.d/a.yaml", make_hook("/file", "a"))
    checkout.save("hooks.d/b.yaml", make_hook("/up/outside", "b"))

    assert checkout.render().stdout == "out/file\nout/outside\n"
    assert outside.read_text() == "untouched"


def test_mistakes_in_the_inputs_are_named(checkout):
    assert "found no hook" in checkout.render(status=1).stderr

    checkout.save("hooks.d/a.yaml", make_hook("/same", "a"))
    checkout.save("hooks.d/b.yaml", make_hook("/same", "b", api="v3"))
    checkout.save("below.yaml", {"keys": {"/c/workers": {"max": 1}}})
    checkout.save("flag.yaml", {"secret": ["/c"], "keys": {"/c": {}}})
    for arguments, message in [
        ([], "/same is also written by the hook a"),
        (["--hook", "c"], "there is no hook c"),
        (["--hooks-from", "/hooks"], "no keys file has a key below /hooks"),
        (["--hooks-dir", "absent"], "cannot read the hooks in absent"),
        (["--host", "a/b"], "--host: expected a name"),
        (["below.yaml"], "/c/workers has a value in one file"),
        (["flag.yaml"], "flag.yaml:1: secret must be true or false"),
    ]:
        assert message in checkout.render(*arguments, status=1).stderr

    assert "the same `api`" in checkout.render("--hook", "b").stderr


@pytest.mark.parametrize(
    ("keys", "watched"),
    [
        (["/s/web/a", "/s/db/a", "/s/empty/a", "/s/web/a/x", "/c"], "[/s/web/a, /s/db/a, /s/empty/a, /c]"),
        ([f"/s/{name}/{letter}" for name in ("web", "db") for letter in "abcdefghi"], "[/s/web, /s/db]"),
    ],
)
def test_a_converted_hook_watches_only_the_keys_of_its_resource(checkout, keys, watched):
    checkout.save("site.yaml", {"keys": {"/s": {"web/a": 1, "db/a": 2, "other/a": 3}}})
    checkout.save("t", '{{range lsdir "/s"}}{{.}} {{end}}{{range getvs "/s/*/a"}}{{.}}{{end}}')
    resource = checkout.save("r.toml", f"[template]\nsrc = 't'\ndest = '/x'\nkeys = {keys}\n")

    hook = run(*checkout.etcdctl, "hook", "convert", "--api", "v2", "--templates", checkout.folder, resource)
    assert hook.startswith(f"key: {watched}\n")

    checkout.save("hooks.d/x.yaml", hook)
    checkout.render()
    assert (checkout.out / "x").read_text() == "db web 12"


NAMES = ["a", "b", "a-b", "a.b", "10", "9", "Z", "_hidden", "é", "x y", "100%"]
VALUES = ["", "text", "two\nlines\r\n", " padded ", "{{ 1 }}", "a+b&c=%20", "☃", 4, 1.5, False, ["x", {"b": 1, "a": 2}]]

# ROOT stands for a key of the hook, and NAME for a name that is not hidden.
FRAGMENTS = [
    "{% for n in tree('ROOT') %}{{ n.key }}={{ n.value | tojson }};{% endfor %}",
    "{% for n in ls('ROOT') %}\n{{ n.name }}:{{ n.dir }}\n{% endfor %}",
    "{% for n in glob('ROOT/*/*') %}{{ n.base64 }} {% endfor %}",
    "{{ exists('ROOT') }} {{ exists('ROOT/NAME') }} {{ glob('ROOT/NAME/*') | length }}",
    "{{ get('ROOT/NAME', 'none') | safe }}",
    "{{ host.name }} {{ host.address }} {{ env('SITE') }}",
    "{{ workers | default(1) * 2 }} {{ flag | default(true) }}",
    "{% for name in rules | default({'z': 1, 'y': 2}) %}{{ name }}{% endfor %}",
]


def generate_keys(choices, depth=2):
    keys = {}
    for name in choices.sample(NAMES, choices.randrange(5)):
        is_directory = depth > 0 and choices.random() < 0.4
        keys[name] = generate_keys(choices, depth - 1) if is_directory else choices.choice(VALUES)
    return keys


def generate_text(choices, roots):
    text = choices.choice(["", "\ufeff"])
    for fragment in choices.sample(FRAGMENTS, 5):
        name = choices.choice([name for name in NAMES if not name.startswith("_")])
        text += fragment.replace("ROOT", choices.choice(roots)).replace("NAME", name)
        text += choices.choice(["", "\n", "\r\n", "\n\n"])
    return text


def generate_hook(choices, host, name):
    """Write a random hook, and return the keys of its two prefixes."""
    slash = choices.choice(["/", ""]) if host.api == "v3" else "/"
    roots = [f"{slash}{name}/app", f"{slash}{name}/app-more"]
    own = generate_keys(choices)
    hook = {"api": host.api, "key": roots, "strict": choices.random() < 0.5, "environment": {"SITE": name}, "templates": []}

    if choices.random() < 0.5:
        hook["vars"] = [f"{roots[0]}/all.yml", roots[0] + "/${host}.yml"]
        own["all.yml"] = "workers: 4\nflag: no\nrules: {permit: 1, deny: 2}\n"
        own[choices.choice([host.name, "other"]) + ".yml"] = "workers: 16\n"

    for kind in choices.sample(["inline", "source", "source-key"], choices.randint(1, 3)):
        text = generate_text(choices, roots)
        if kind == "source":
            host.hook_file.with_name(f"{name}.j2").write_bytes(text.encode())
        elif kind == "source-key":
            own["template"] = text

        template = {kind: {"inline": text, "source": f"{name}.j2", "source-key": f"{roots[0]}/template"}[kind]}
        template |= {"dest": str(host.folder / "files" / f"{name}-{kind}"), "syntax": choices.choice(["jinja", "ansible"])}
        hook["templates"].append(template | choices.choice([{}, {"mode": "0600"}, {"mode": "0775"}]))

    hook["command"] = ["touch", str(host.folder / f"{name}.done")]
    host.hook_file.with_name(f"{name}.yaml").write_text(json.dumps(hook))
    return {roots[0]: own}, {roots[1]: generate_keys(choices)}


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_render_and_a_running_hook_write_the_same_files(programs, processes, choices, api):
    member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()
    host = HookHost(programs, processes, member.label, f"unix://{member.socket}", api)
    live = host.folder / "files"
    live.mkdir()
    names = [f"h{number}" for number in range(20)]
    cases = [generate_hook(choices, host, name) for name in names]

    files = [host.folder / "site.json", host.folder / "more.json"]
    for path, parts in zip(files, zip(*cases, strict=True), strict=True):
        path.write_text(json.dumps({"api": api, "keys": {prefix: keys for part in parts for prefix, keys in part.items()}}))
        host.ctl("apply", path)

    out = host.folder / "out"
    host.ctl("render", *files, "--host", host.name, "--address", "127.0.0.1", "--out", out)
    host.start()
    wait_for(lambda: len(list(host.folder.glob("*.done"))) == len(names), "all hooks run their commands")

    assert read_files(out / live.relative_to("/")) == read_files(live)
