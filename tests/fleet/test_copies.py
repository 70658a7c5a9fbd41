"""Bytes and trees from a checkout, which `copy` and `copy-dir` deliver unchanged. Needs root."""

import base64
import json
import os
import random

import pytest
from fixture.hook_group import HOOKS, HookGroup
from fixture.hooks import HookHost
from fixture.keys_file import DIFFERENT, PREFIX, Checkout
from fixture.processes import TIMEOUT, run

REFUSED = 4

ODD_FILES = {
    "empty": b"",
    ".well-known/.htaccess": b"ab{#cd#}ef\r\n",
    "a b/100%25 +#?&=\\.txt": b"\xef\xbb\xbf${#old[@]}",
    "-rf/grün {{ x }}": "genuine \ufffd".encode(),
    "n" * 254: b"\0\xe6\x97",
}


def write_tree(root, files):
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(content)


def read_tree(root):
    return {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file()}


def write_site(site, hook, *lines):
    keys = "".join(f"    {line}\n" for line in lines)
    site.file.write_text(f"api: {site.api}\nkeys:\n  {HOOKS}:\n    app: {json.dumps(hook)}\n  {PREFIX}:\n{keys}")
    return site.file


def render(site, files, *lines, options=(), status=0):
    file = write_site(site, json.dumps({"key": PREFIX, "files": files}), *lines)
    return site.ctl("render", file, "--hooks-from", HOOKS, "--out", file.with_name("out"), *options, status=status)


@pytest.fixture
def offline(programs, folder):
    return Checkout(programs, folder, options=["-C", f"unix://{folder}/absent.sock"])


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_random_bytes_and_500_files_arrive_exactly(programs, processes, api):
    site = HookGroup(programs, processes, api)
    folder = site.hosts[0].folder
    choices = random.Random(1)
    ticket = choices.randbytes(100_000)
    tree = ODD_FILES | {"_next/_a" if api == "v3" else "a_": b"1"}
    write_tree(site.file.with_name("www"), tree)

    files = [
        {"dest": f"{site.shared}/ticket", "copy": f"{PREFIX}/ticket", "mode": "0600"},
        {"dest": f"{site.shared}/www", "copy-dir": f"{PREFIX}/www", "mode": "0644"},
    ]
    hook = site.to_hook(templates=None, files=files, prune=True, check="test $(head -c 1 ticket | od -An -tx1) != fe")

    def apply(first_byte, *lines, status=0):
        site.file.with_name("ticket").write_bytes(first_byte + ticket)
        file = write_site(site, hook, "ticket: !file ticket", "www: !dir www", *lines)
        job = processes.start("apply", *site.etcdctl, "apply", file, "--undo-on-failure", "--strict")
        assert job.wait(4 * TIMEOUT) == status, processes.read_log("apply")[-2000:]

    apply(b"\xff")
    assert (folder / "ticket").read_bytes() == b"\xff" + ticket
    assert read_tree(folder / "www") == tree

    # An ordinary v2 response has the same text for all these tickets.
    apply(b"\xfe", status=5)
    assert (folder / "ticket").read_bytes() == b"\xff" + ticket

    site.ctl(*(["v3", "put"] if api == "v3" else ["set"]), "--secret", f"{PREFIX}/www/7", stdin="hunter2")
    changes = len(site.list_changes())
    apply(b"\xfc", *(f"www/{n}: x" for n in range(2000)), status=REFUSED)
    assert "limit of 2000 paths" in processes.read_log("apply")
    assert f"gets the secret {PREFIX}/www/7," in processes.read_log("apply")
    assert len(site.list_changes()) == changes

    (site.file.with_name("www") / "empty").unlink()
    del tree["empty"]
    tree |= {f"d{n % 7}/e{n % 3}/{n}": choices.randbytes(choices.randrange(14_000)) for n in range(500 - len(tree))}
    write_tree(site.file.with_name("www"), tree)
    apply(b"\xfd")
    assert (folder / "ticket").read_bytes() == b"\xfd" + ticket
    assert read_tree(folder / "www") == tree


def test_a_local_hook_is_previewed_and_written(programs, processes, start_cluster):
    member = start_cluster(size=1).members[0]
    site = Checkout(programs, processes.folder, members=[member])
    host = HookHost(programs, processes, "w1", member.client_url)
    hooks = host.hook_file.parent
    secret = b"hunter2\xff"
    site.file.with_name("value").write_bytes(secret)
    site.ctl("apply", write_site(site, "", "value: !file value"))

    path = f"/v2/keys{PREFIX}/value"
    assert member.request("GET", path)[1]["node"]["value"] == "hunter2\ufffd"
    assert base64.b64decode(member.request("GET", f"{path}?exactValues=true")[1]["node"]["valueBase64"]) == secret
    host.configure()
    assert "`copy`" in host.hook("write", "app", "--dir", hooks, status=1)
    assert not host.file.exists()

    link = host.folder / "link"
    files = [{"dest": str(host.file), "copy": f"{PREFIX}/value"}, {"dest": str(link), "link": "app.conf"}]
    host.configure(templates=None, files=files)
    host.ctl("hook", "check", "--dir", hooks)
    assert host.hook("run", "app", "--once", "--dir", hooks) == f"{host.file}: copy from its key\n{link}: link to app.conf\n"
    host.hook("write", "app", "--dir", hooks)
    assert link.read_bytes() == secret

    site.file.with_name("value").write_bytes(b"hunter2\xfe")
    done = site.attempt("diff", site.file, "--render", "--hooks-dir", hooks)
    assert done.returncode == DIFFERENT and "hunter2" not in done.stdout + done.stderr
    assert f"{host.file} would change" in done.stdout and f"{link} would not change" in done.stdout


def test_render_writes_every_kind(offline):
    out = offline.file.with_name("out")
    write_tree(offline.file.with_name("www"), ODD_FILES | {".git": b"gitdir: x"})
    write_tree(out, {"old": b""})
    files = [
        {"dest": "/old", "absent": True},
        {"dest": "/srv/www/", "copy-dir": f"{PREFIX}/www/"},
        {"dest": "/srv/www/empty", "copy": f"{PREFIX}/www/empty", "mode": "0755", "check": "test -f {{path}}"},
        {"dest": "/data", "directory": True, "mode": "0750", "owner": "no-such-user"},
        {"dest": "/current", "link": "/srv/www"},
    ]

    for _ in range(2):
        render(offline, files, "www: !dir www", options=["--check"])
        assert read_tree(out / "srv/www") == ODD_FILES
        assert [(out / name).stat().st_mode & 0o777 for name in ("srv/www/empty", "data")] == [0o755, 0o750]
        assert os.readlink(out / "current") == "/srv/www" and not (out / "old").exists()
    assert "v2 hides" in render(offline, files, "www: !dir www", "www/_a: x", status=1)


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_template_that_would_damage_bytes_names_the_copy(offline, api):
    offline.api = api
    for item, value in [
        ({"inline": "{{ get('/config/app/a') | safe }}"}, b"gr\xfcn"),
        ({"inline": "{{ ls('/config/app')[0].value | safe }}"}, b"gr\xfcn"),
        ({"source-key": "/config/app/a"}, b"gr\xfcn"),
        ({"source-key": "/config/app/a"}, b"echo ${#old[@]}"),
    ]:
        offline.file.with_name("a").write_bytes(value)
        assert "`copy`" in render(offline, [item | {"dest": "/a"}], "a: !file a", status=1), item
        assert read_tree(offline.file.with_name("out")) == {}


def test_a_directory_that_cannot_arrive_is_refused_before_any_request(offline):
    cases = {
        "limit of 2000": {str(n): b"" for n in range(2000)},
        "limit of 4 MiB": {"a": bytes(3 << 20), "b": bytes(3 << 20)},
        "254 bytes": {"n" * 255: b""},
        "api: v3": {"lib/__init__.py": b""},
        "control character": {"a\nb": b""},
        "not UTF-8": {os.fsdecode(b"\xff"): b""},
        "has no files": {".git": b""},
    }
    for number, (cause, files) in enumerate(cases.items()):
        write_tree(offline.file.with_name(f"d{number}"), files)
        error = offline.ctl("apply", write_site(offline, "", f"www: !dir d{number}"), status=1)
        assert "site.yaml:6: " in error and cause in error, error

    for number, (cause, target) in enumerate({"outside": "../..", "!dir of its own": "."}.items()):
        offline.file.with_name(f"l{number}").mkdir()
        (offline.file.with_name(f"l{number}") / "link").symlink_to(target)
        assert cause in offline.ctl("apply", write_site(offline, "", f"www: !dir l{number}"), status=1)


def test_only_tracked_files_are_included_from_other_directories(offline):
    root = offline.file.parent
    offline.file = root / "staging/site.yaml"
    write_tree(root, {"shared/t": b"shared", "staging/site.yaml": b""})
    for arguments in ["init"], ["add", "."]:
        run("git", "-C", root, *arguments)
    write_tree(root, {"shared/decrypted": b"hunter2"})
    files = [{"dest": "/a", "copy": f"{PREFIX}/a"}]

    render(offline, files, "a: !file ../shared/t")
    assert read_tree(root / "staging/out") == {"a": b"shared"}
    for include in "!file ../shared/decrypted", "!file ../shared/missing", "!file ../.git/config", "!dir ../shared":
        assert "unless git tracks" in render(offline, files, f"a: {include}", status=1)

    (root / ".git/index").write_text("damaged")
    assert "git fails in" in render(offline, files, "a: !file ../shared/t", status=1)
    write_tree(root, {"staging/own": b"own"})
    render(offline, files, "a: !file own")
    assert read_tree(root / "staging/out") == {"a": b"own"}
