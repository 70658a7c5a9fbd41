"""What a v3 command says when its TLS settings do not fit the member."""

import pytest
from fixture.ports import free_ports
from fixture.processes import run, wait_for


@pytest.fixture
def address(programs, processes, folder):
    """Start a member that requires a certificate of the CA in `own`. The directory `other` has a second CA."""
    for name in "own", "other":
        run(programs / "etcdctl", "tls", "init", folder / name, "--hosts", "n1=127.0.0.1")

    client, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
    files = [f"-{kind}-file={folder}/own/n1/etcd.{kind}" for kind in ("ca", "cert", "key")]
    processes.start("etcd", programs / "etcd", f"-data-dir={folder}/data", f"-addr={client}", f"-peer-addr={peer}", *files)
    wait_for(lambda: "serving clients" in processes.read_log("etcd"), "the member serves")
    return client


@pytest.mark.parametrize(("owner", "reason"), [(None, "requires a client certificate"), ("other", "rejected our certificate")])
def test_a_refused_certificate_is_named(programs, folder, address, owner, reason):
    command = [programs / "etcdctl", "--no-sync", f"--peers=https://{address}", f"--ca-file={folder}/own/ca.crt"]
    if owner:
        command += [f"--cert-file={folder}/{owner}/client/etcd.cert", f"--key-file={folder}/{owner}/client/etcd.key"]

    # The server's alert races with the client's writes, so one attempt may see it by chance.
    for _ in range(5):
        assert reason in run(*command, "v3", "get", "a", status=4)


def test_a_port_with_tls_is_not_said_to_lack_grpc(programs, address):
    said = run(programs / "etcdctl", "--no-sync", f"--peers=http://{address}", "v3", "get", "a", status=4)
    assert "peers are not reachable" in said and "gRPC" not in said
