"""A discovery token in a keys API, which is no proof that a host may join. Needs root."""

import pytest
from fixture.fleet import Fleet, Host, request
from fixture.processes import run

CONFIG_ERROR = 78
TOKEN = "/v2/keys/_etcd/registry/7f3c0d9be4a24d0e8f5ad4c6fd5a1b90"


class HostLikeEtcd(Host):
    """A member with etcd's options, to which loopback is no proof either."""

    def command(self, *options):
        client, peer = f"http://127.0.0.1:{self.port}", f"http://127.0.0.1:{self.peer_port}"
        own = ["--name", self.label, "--data-dir", self.data, "--unix-socket", self.socket, "-config="]
        own += ["--listen-client-urls", client, "--advertise-client-urls", client]
        own += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
        return [self.fleet.programs / "etcd", *own, *self.fleet.elections, *options]


@pytest.fixture
def registry(programs, processes):
    return Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()


def make_url(registry, size):
    assert request(registry.as_guest(), "PUT", f"{TOKEN}/_config/size", f"value={size}")[0] == 201
    return f"http://127.0.0.1:{registry.port}{TOKEN}"


def form_cluster(hosts, *options):
    for host in hosts:
        host.start(*options).wait_until_served()
    listed = hosts[0].ctl("member", "list")
    assert all(host.label in listed for host in hosts)


def test_no_cluster_is_founded_that_the_others_could_not_join(registry):
    url = make_url(registry, 3)
    first, *others = (HostLikeEtcd(registry.fleet, f"host{number}") for number in range(3))

    refusal = run(*first.command("--discovery", url), status=CONFIG_ERROR)
    assert "is for 3 members" in refusal and "append the same #KEY" in refusal

    # The token is still unused, so any host can be the first to follow the advice.
    form_cluster([*others, first], "--discovery", f"{url}#0123456789abcdef")


@pytest.mark.parametrize(
    ("kind", "size", "options"),
    [
        pytest.param(HostLikeEtcd, 1, [], id="alone"),
        pytest.param(HostLikeEtcd, 2, ["-peer-open-join"], id="open"),
        pytest.param(HostLikeEtcd, 2, ["-peer-secret-file", "SECRET"], id="secret"),
        pytest.param(Host, 2, [], id="loopback"),
    ],
)
def test_a_token_without_a_key_serves_where_it_need_not_be_a_proof(registry, kind, size, options):
    fleet = registry.fleet
    options = [fleet.secret_file if option == "SECRET" else option for option in options]
    hosts = [kind(fleet, f"host{number}") for number in range(size)]
    form_cluster(hosts, "-discovery", make_url(registry, size), *options)
