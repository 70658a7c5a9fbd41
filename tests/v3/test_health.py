"""The status and the reason of `/health`, which checks for etcd rely on."""

import pytest
from fixture.gateway import Refused
from fixture.processes import run, wait_for


@pytest.mark.parametrize("path", ["/health", "/readyz"])
def test_the_first_check_after_the_loss_of_the_quorum_fails(path, start_cluster):
    cluster = start_cluster(size=2)
    leader, follower = cluster.leader(), cluster.follower()
    assert leader.request("GET", "/health")[1]["reason"] == ""

    follower.kill()
    assert run("curl", "-so/dev/null", "-w%{http_code}", leader.client_url + path) == "503"
    for query in ("serializable=true", "exclude=linearizable_read"):
        assert leader.request("GET", f"/health?{query}")[0] == 200, query

    reason = "RAFT NO LEADER: there is no leader"
    wait_for(lambda: leader.request("GET", "/health")[1]["reason"] == reason, "the leader steps down")


def test_a_full_quota_has_the_reason_of_etcd(start_cluster):
    member = start_cluster(size=1, options=["-quota-backend-bytes=65536"]).members[0]
    member.gateway.put("a", "x" * 100_000)
    wait_for(lambda: member.request("GET", "/health")[0] == 503, "the alarm is raised")

    with pytest.raises(Refused, match="database space exceeded"):
        member.gateway.put("b", "x")
    assert member.request("GET", "/health")[1]["reason"].startswith("ALARM NOSPACE: ")
    assert member.request("GET", "/health?exclude=NOSPACE")[0] == 200
