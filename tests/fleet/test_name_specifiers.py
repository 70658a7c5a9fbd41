"""`%H` and `%m` in the name of a member. Needs root, for a host name and a machine id of its own."""

import pytest
from fixture.members import Cluster
from fixture.processes import run, wait_for

ENTER = 'hostname "$0"; mount --bind "$1" /etc/machine-id; shift; exec "$@"'


@pytest.mark.parametrize(("name", "expanded"), [("%H", "first"), ("etcd-%m", "etcd-id-of-first")])
def test_a_name_is_expanded_and_stays_with_the_data(programs, processes, name, expanded):
    cluster = Cluster(programs / "etcd", processes, size=1, election_ms=None)
    (member,) = cluster.members
    etcdctl = [programs / "etcdctl", "-C", member.client_url]
    machine_id = processes.folder / "machine-id"
    for host in ("first", "renamed"):
        machine_id.write_text(f"id-of-{host}\n")
        enter = ["unshare", "--uts", "--mount", "sh", "-ec", ENTER, host, machine_id]
        member.process = processes.start(host, *enter, cluster.program, *cluster.to_options(member), "-name", name)
        wait_for(member.is_serving, "the member serves")
        run(*etcdctl, "set", f"/{host}", "data")
        assert [one["name"] for one in member.gateway.call("cluster/member/list")["members"]] == [expanded]
        assert run(*etcdctl, "get", "/first") == "data\n"
        member.stop()


@pytest.mark.parametrize("listed", [None, "n-first", "n-%H"])
def test_a_name_is_expanded_with_the_options_of_etcd_3(programs, processes, listed):
    (member,) = Cluster(programs / "etcd", processes, size=1, election_ms=None).members
    options = ["--name", "n-%H", "--data-dir", processes.folder / "data"]
    options += [f"--{one}-peer-urls=http://{member.peer_address}" for one in ("listen", "initial-advertise")]
    options += [f"--{one}-client-urls={member.url}" for one in ("listen", "advertise")]
    if listed:
        options += ["--initial-cluster", f"{listed}=http://{member.peer_address}"]
    enter = ["unshare", "--uts", "sh", "-ec", 'hostname "$0"; exec "$@"', "first"]
    member.process = processes.start("first", *enter, programs / "etcd", *options)
    wait_for(member.is_serving, "the member serves")
    assert [one["name"] for one in member.gateway.call("cluster/member/list")["members"]] == ["n-first"]
