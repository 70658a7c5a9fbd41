"""The limits on what the templates of one hook expand to together."""

import resource
import subprocess

import pytest
from fixture.fleet import Fleet
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT

MEMORY_MAX = 1 << 30


@pytest.fixture
def host(programs, processes):
    member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()
    return HookHost(programs, processes, "h", f"unix://{member.socket}")


def run_capped(host, *arguments):
    """Run a command on the hook with 1 GiB of memory."""

    def cap():
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_MAX, MEMORY_MAX))

    command = [*host.etcdctl, "hook", *arguments, "--dir", host.hook_file.parent]
    return subprocess.run(command, capture_output=True, text=True, timeout=4 * TIMEOUT, check=False, preexec_fn=cap)


def configure(host, count, **item):
    host.configure(templates=[{"dest": str(host.folder / str(number))} | item for number in range(count)])


def test_many_large_files_are_refused(host):
    configure(host, 40, inline="{% set line = 'x' * 1048576 %}{% for _ in range(30) %}{{ line }}{% endfor %}")
    done = run_capped(host, "check")
    assert done.returncode == 1 and "exceed the limit of 64 MiB together" in done.stderr, done


def test_many_slow_templates_are_refused(host):
    configure(host, 2000, inline="{% for a in range(400) %}{% for b in range(1000) %}{% endfor %}{% endfor %}")
    done = run_capped(host, "check")
    assert done.returncode == 1 and "exceed the limit of 8 s of CPU time together" in done.stderr, done


def test_one_source_for_thousands_of_files_is_refused(host):
    source = host.folder / "large.j2"
    source.write_text("x" * 1_000_000)
    source.chmod(0o644)
    configure(host, 1500, source=str(source))
    done = run_capped(host, "check")
    assert done.returncode == 1 and "exceed the limit of 32 MiB together" in done.stderr, done


def test_a_dry_run_shows_no_diff_of_millions_of_lines(host):
    configure(host, 1, inline="{% for _ in range(30000) %}" + "\n" * 1000 + "{% endfor %}")
    done = run_capped(host, "run", "--once", "--state-dir", host.state)
    assert done.returncode == 0 and "too large for a diff" in done.stdout, done
