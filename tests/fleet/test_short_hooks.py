"""The warnings and the environment of the shortest hooks, and writing one as an ordinary user. Needs root.

The case `hooks` of tests/system runs `reload` and `restart` on real systemd.
"""

import os
import pwd
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, wait_for

EVENT_HOOK = {"templates": None, "wait": None, "on_failure": None}
NOBODY = pwd.getpwnam("nobody")


@pytest.fixture
def endpoint(start_cluster):
    return start_cluster(size=1, election_ms=None).members[0].client_url


def read_all(*command, status=0):
    """Run a command, check its exit status, and return its output and its errors."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert done.returncode == status, done
    return done.stdout + done.stderr


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_unwatched_keys_are_named_everywhere(programs, processes, endpoint, api):
    host = HookHost(programs, processes, "h", endpoint, api).configure(command="date", **EVENT_HOOK).start()
    processes.start("watch", *host.etcdctl, "exec-watch", "--api", api, "/config/app", "--", "true")
    check = [*host.etcdctl, "hook", "check", "--dir", host.hook_file.parent]
    host.wait_for("up to date", None)
    assert read_all(*check) == ""

    host.put("1", "web/a")
    warning = "/config/app are not watched, so their changes run nothing; to watch them, use "
    assert warning + "`recursive: true`" in read_all(*check)
    wait_for(lambda: warning + "--recursive" in processes.read_log("watch"), "exec-watch warns")
    wait_for(lambda: warning in host.hook("status"), "the status warns")
    assert host.read_log().count(warning) == 1
    assert "1 with unwatched keys (app)" in host.ctl("doctor", "--state-dir", host.state)

    host.configure(command="date", recursive=True, **EVENT_HOOK)
    wait_for(lambda: "watched" not in host.hook("status"), "the warning ends")
    assert read_all(*check) == ""


@pytest.mark.parametrize(
    ("inherited", "settings", "expected"),
    [
        ([], {}, "/root root root"),
        (["HOME=/srv"], {}, "/srv root root"),
        (["HOME=/srv"], {"user": "nobody"}, f"{NOBODY.pw_dir} nobody nobody"),
        ([], {"environment": {"HOME": "/opt"}}, "/opt root root"),
    ],
)
def test_every_command_gets_its_login_variables(programs, processes, endpoint, inherited, settings, expected):
    steps = {step: f'echo "{step} has $HOME $USER $LOGNAME"' for step in ("prepare", "check", "command", "verify")}
    host = HookHost(programs, processes, "h", endpoint).configure(**steps, **settings)
    host.wrapper = ["env", "-i", f"PATH={os.environ['PATH']}", *inherited]
    host.put("1")
    host.start().wait_until_settled("1")

    for step in steps:
        assert f"{step} has {expected}\n" in host.read_log()


def test_an_ordinary_user_writes_checks_and_runs_a_hook(programs, processes, endpoint):
    # The user may be unable to enter the folders of the test and of the programs.
    home = Path(tempfile.mkdtemp())
    processes.callback(shutil.rmtree, home)
    os.chown(home, NOBODY.pw_uid, NOBODY.pw_gid)
    program = shutil.copy(programs / "etcdctl", home)
    user = ["setpriv", f"--reuid={NOBODY.pw_uid}", f"--regid={NOBODY.pw_gid}", "--clear-groups"]
    shell = ["env", "-i", "-C", home, f"HOME={home}", "sh", "-c", 'umask 002; exec "$@"', "-"]
    offline = [*user, *shell, program, "-C", f"unix://{home}/none"]
    online = [*user, *shell, program, "-C", endpoint]

    assert read_all(*offline, "hook", "new", "app", "--dir", "my/hooks") == "my/hooks/app.yaml\n"
    for path in "my/hooks/app.yaml", "my/hooks":
        assert "cannot run here" not in read_all(*offline, "hook", "check", path)

    draft = home / "draft.yml"
    draft.write_text("key: /a\nuser: root\nfiles: [{dest: /a, inline: x, owner: no-such-user}]")
    draft.chmod(0o664)
    printed = read_all(*offline, "hook", "check", draft.name)
    assert all(text in printed for text in ("must end in .yaml", "mode 0664", "must be run as root")), printed
    draft.write_text("key: /a\nrelaod: app")
    assert "draft.yml:2: error: unknown key `relaod`" in read_all(*offline, "hook", "check", draft.name, status=1)

    copy = home / "copy"
    (home / "my/hooks/app.yaml").write_text(f"key: /a\nfiles: [{{dest: {copy}, copy: /a/b}}]")
    read_all(*online, "set", "/a/b", "hello")
    processes.start("hooks", *online, "hook", "run", "--all", "--dir", "my/hooks")
    wait_for(lambda: copy.exists() and copy.read_text() == "hello", "the hook writes its file")
    assert f"--state-dir {home}/.local/state/etcd-hooks" in processes.read_log("hooks")
