"""A template that runs away fails alone. `tests/bench/rendering` measures how soon."""

import contextlib
import itertools
import json
import os
import resource
import shutil
import signal
from pathlib import Path

import pytest
from fixture.hooks import HookHost
from fixture.processes import list_tree, run, wait_for
from fixture.runaways import CONSTANTS, DOUBLED_LIST, DOUBLED_TEXT, ENDLESS
from fixture.sites import SiteDirectory

MEMORY_CAP = ["prlimit", f"--data={128 << 20}"]
TEMPLATE_KEY = "/config/app/value"


@pytest.fixture
def host(programs, processes, start_cluster):
    """Provide a host whose hook `app` has its template in a key, and whose hook `other` copies the key /other to a file."""
    member = start_cluster(size=1, election_ms=None).members[0]
    host = HookHost(programs, processes, "h", member.client_url)
    configure(host)
    add_hook(host, "other", "/other", "{{ get('/other', '') }}")
    host.put("first")
    return host


def configure(host, **settings):
    host.configure(
        templates=[{"dest": str(host.file), "source-key": TEMPLATE_KEY}], command="true", on_failure=None, **settings
    )


def add_hook(host, name, key, template):
    path = host.hook_file.with_stem(name)
    path.touch(0o644)
    path.write_text(
        json.dumps(
            {"key": key, "wait": {"min": 0}, "templates": [{"dest": str(host.folder / name), "inline": template}]}
        )
    )


def check_other_hook_applies(host, value):
    file = host.folder / "other"
    host.ctl("set", "/other", value)
    wait_for(lambda: file.exists() and file.read_text() == value, f"the other hook writes {value}")


def start(host):
    host.start().wait_for("up to date", "first")
    check_other_hook_applies(host, "started")


def list_children(host):
    return list_tree(host.process.pid) - {host.process.pid}


def read_stat(pid):
    """Return the fields of a process from its state on; none if it is gone."""
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1].split()
    return []


def hold_runaway(host, known=()):
    """Stop a child that counts as slow, so that it never reaches its CPU limit. Return its id."""

    def find_slow():
        for pid in list_children(host) - set(known):
            cpu_ticks = sum(map(int, read_stat(pid)[11:13]))
            if cpu_ticks > 0.5 * os.sysconf("SC_CLK_TCK"):
                return pid
        return None

    child = wait_for(find_slow, "a child is slow")
    os.kill(child, signal.SIGSTOP)
    return child


def test_a_template_that_exhausts_a_memory_cap_fails_alone(host):
    host.wrapper = MEMORY_CAP
    start(host)

    # An unoptimized build may reach the time limit first.
    host.put(DOUBLED_LIST)
    host.wait_for("failing", "first", "template: ")
    assert "a value that grows in a loop" in host.read_log()
    check_other_hook_applies(host, "afterwards")

    host.put("corrected")
    host.wait_for("up to date", "corrected")


def test_a_runaway_template_halts_its_rollout(host):
    configure(host, rollout={"at-once": 1})
    host.wrapper = MEMORY_CAP
    start(host)

    host.put(DOUBLED_TEXT)

    assert "needs too much memory" in host.ctl("rollout", "wait", "/config/app", "--timeout", "55s", status=5)
    assert host.read() == "first"


def test_a_rendering_shows_in_the_status_until_newer_keys_cancel_it(host):
    start(host)

    host.put(ENDLESS)
    child = hold_runaway(host)
    assert resource.prlimit(child, resource.RLIMIT_DATA)[0] == 512 << 20
    host.wait_for("running", "first", "rendering")
    check_other_hook_applies(host, "meanwhile")

    host.put("corrected")
    host.wait_for("up to date", "corrected")
    assert host.read_status()["failures"] == 0
    wait_for(lambda: not list_children(host), "the idle service has no child")


def test_a_rendering_reaches_its_end_in_a_stream_of_changes(host):
    start(host)
    numbers = itertools.count()

    def change_until_failed():
        host.put(str(next(numbers)), "unrelated")
        return f"{TEMPLATE_KEY}: the template takes too long" in host.read_log()

    host.put(ENDLESS)
    wait_for(change_until_failed, "the template reaches the time limit", interval=0.5)


def test_many_runaway_templates_leave_room_for_another_hook(host):
    for number in range(5):
        add_hook(host, f"runaway{number}", "/go", "{% if exists('/go') %}" + ENDLESS + "{% endif %}")
    start(host)

    host.ctl("set", "/go", "1")
    first = hold_runaway(host)
    hold_runaway(host, known=[first])

    check_other_hook_applies(host, "meanwhile")
    assert "takes too long" not in host.read_log()


def test_only_the_signal_of_the_oom_killer_counts_against_the_template(host):
    start(host)
    host.put(ENDLESS)

    first = hold_runaway(host)
    assert Path(f"/proc/{first}/oom_score_adj").read_text() == "1000\n"
    os.kill(first, signal.SIGHUP)
    os.kill(first, signal.SIGCONT)

    second = hold_runaway(host, known=[first])
    assert host.read_status()["failures"] == 0

    os.kill(second, signal.SIGKILL)
    host.wait_for("failing", "first", "killed, probably needs too much memory")


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_a_rendering_ends_with_its_service(host, number):
    host.put(ENDLESS)
    child = hold_runaway(host.start())
    os.kill(child, signal.SIGCONT)

    host.process.send_signal(number)

    wait_for(lambda: read_stat(child)[:1] in ([], ["Z"]), "the child ends")


def test_templates_render_after_the_program_was_replaced(host):
    original = host.etcdctl[0]
    installed = Path(shutil.copy(original, host.folder))
    host.etcdctl[0] = installed
    start(host)

    host.etcdctl[0] = original
    installed.unlink()
    installed.symlink_to("/bin/false")

    check_other_hook_applies(host, "upgraded")


def test_commands_report_a_runaway_template(host):
    start(host)
    keys_file = host.folder / "site.yaml"
    hooks = host.hook_file.parent

    def check_fails(*arguments):
        errors = run(*MEMORY_CAP, *host.etcdctl, *arguments, status=1)
        assert "the template needs too much memory" in errors, arguments

    keys_file.write_text(json.dumps({"keys": {"/config/app": {"value": DOUBLED_TEXT}}}))
    check_fails("render", keys_file, "--hooks-dir", hooks, "--out", host.folder / "out")
    check_fails("diff", keys_file, "--render", "--hooks-dir", hooks)

    add_hook(host, "doubled", "/other", DOUBLED_TEXT)
    check_fails("hook", "check", "--dir", hooks, "doubled")
    check_fails("hook", "run", "--once", "--dir", hooks, "doubled")


def test_compiling_has_the_same_limits(programs, processes):
    # Without a member, `hook check` renders nothing.
    host = HookHost(programs, processes, "h", f"unix://{processes.folder}/no-member")
    add_hook(host, "constants", "/other", CONSTANTS)

    errors = run(*MEMORY_CAP, *host.etcdctl, "hook", "check", "--dir", host.hook_file.parent, status=1)

    assert "a value that grows in a loop" in errors


def test_a_preview_of_a_long_changed_file_takes_bounded_cpu_time(host):
    count = 100_000
    host.file.write_text("old\n" * count)
    host.put(f"{{{{ ('new\\n' * {count}) | safe }}}}")

    # The shortest diff would take minutes.
    diff = run("prlimit", "--cpu=15", *host.etcdctl, "hook", "run", "--once", "--dir", host.hook_file.parent, "app")

    assert diff.splitlines()[3:] == ["-old"] * count + ["+new"] * count


def test_a_site_refuses_a_runaway_template_once_for_all_hosts(programs, tmp_path):
    site = SiteDirectory(programs, tmp_path)
    groups = {"web": {"hosts": ["h1", "h2", "h3"], "services": ["app"]}}
    site.write("site.yaml", {"name": "production", "members": {"h1": "10.0.0.1"}, "groups": groups})
    site.write("services/app/service.yaml", {})
    site.write("services/app/files/srv/doubled.j2", "{% if inventory_hostname != 'h1' %}" + DOUBLED_TEXT + "{% endif %}")
    site.write("services/app/files/srv/other.j2", "{{ {}.missing }}")

    output = run(*MEMORY_CAP, site.etcdctl, "render", site.path, status=1)

    (runaway,) = [line for line in output.splitlines() if "doubled.j2" in line]
    assert "the template needs too much memory" in runaway
    assert runaway.endswith("(on h2)")
    assert "other.j2" in output
