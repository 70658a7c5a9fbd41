"""A client's compaction beside the automatic ones."""

import pytest
from fixture.gateway import Refused, encode
from fixture.processes import wait_for


def test_an_automatic_compaction_makes_no_requested_one_fail(start_cluster):
    cluster = start_cluster(size=1, options=["-quota-backend-bytes=400000"])
    member = cluster.members[0]

    def compact(revision):
        member.gateway.call("kv/compaction", {"revision": revision, "physical": True})

    def expect_refusal(revision):
        with pytest.raises(Refused, match="has been compacted"):
            compact(revision)

    member.gateway.put("a", "x" * 300_000)
    member.gateway.call("kv/deleterange", {"key": encode("a")})
    wait_for(lambda: "compacting automatically revision=3" in member.read_log(), "the leader compacts the deletion")
    compact(2)
    expect_refusal(2)

    # The snapshot must tell the two kinds of compaction apart too.
    member.gateway.call("maintenance/defragment")
    member.kill()
    member.start()
    cluster.wait_until_serving()
    expect_refusal(1)
    expect_refusal(2)
    compact(3)
    expect_refusal(3)
