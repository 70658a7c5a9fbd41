"""Scripts for etcd 3.4 and later do not set ETCDCTL_API, and must get etcd's result at an endpoint without v2 keys."""

import json
import subprocess

import pytest
from fixture.processes import TIMEOUT


@pytest.fixture
def start(start_etcd, programs):
    def start(is_ours, *options):
        cluster = start_etcd(size=1, options=options)
        (member,) = cluster.members
        if is_ours:
            member.stop()
            cluster.switch(member)

        def shell(script, **variables):
            variables |= {"PATH": f"{programs}:/usr/bin:/bin", "ETCDCTL_ENDPOINTS": member.url, "ETCDCTL_CONFIG": "/dev/null"}
            return subprocess.run(["sh", "-ec", script], env=variables, capture_output=True, text=True, timeout=TIMEOUT, check=False)

        return member, shell

    return start


@pytest.mark.parametrize("is_ours", [True, False], ids=["oxetcd", "etcd"])
def test_a_script_of_a_role_has_etcds_effect(start, is_ours):
    member, shell = start(is_ours)
    assert shell("etcdctl put /a 1; etcdctl get /a; etcdctl get / --prefix --keys-only").stdout == "OK\n/a\n1\n/a\n\n"
    assert shell("etcdctl lock job echo locked").stdout == "locked\n"
    assert json.loads(shell("etcdctl member list -w json").stdout)["members"][0]["name"] == member.name

    done = shell("etcdctl user add root --new-user-password=s3cret 2>/dev/null || true; etcdctl auth enable")
    assert done.returncode == 0, done.stderr
    assert "user name is empty" in shell("etcdctl get /a").stderr
    assert shell("etcdctl --user root:s3cret get /a --print-value-only").stdout == "1\n"


@pytest.mark.parametrize("is_ours", [True, False], ids=["oxetcd", "etcd"])
def test_only_a_command_that_has_done_nothing_is_repeated(start, is_ours):
    member, shell = start(is_ours)
    watch = "timeout 20 etcdctl watch /w | { read -r line; echo $line; touch $DONE; } & until [ -e $DONE ]; do etcdctl put /w 1 >/dev/null; done"
    assert shell(watch, DONE=str(member.cluster.folder / "done")).stdout == "PUT\n"

    # Its input is gone, and etcd's command would succeed with none.
    done = shell("""echo '{"then": [{"action": "set", "key": "/t", "value": "1"}]}' | etcdctl txn""")
    assert done.returncode != 0 and done.stdout == "" and "EOF" not in done.stderr


def test_a_failed_command_under_a_lock_runs_once(start):
    _, shell = start(True, "--enable-v2")
    done = shell("etcdctl lock job -- sh -c 'echo ran; exit 2'")
    assert (done.returncode, done.stdout) == (2, "ran\n")


def test_the_commands_stay_ours_where_that_is_chosen_or_v2_keys_exist(start):
    for options, variables in [(["--enable-v2"], {}), ([], {"ETCDCTL_API": "2"}), ([], {"ETCDCTL_DEFAULT_API": "2"})]:
        member, shell = start(True, *options)
        member.gateway.put("/a", "1")
        for line in ("etcdctl put /a 2", "etcdctl get /a", "etcdctl get /a --prefix"):
            done = shell(line, **variables)
            assert done.returncode != 0 and done.stdout == "", (line, options, variables)
        assert member.gateway.list("/") == {"/a": "1"}
