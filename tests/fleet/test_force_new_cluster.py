"""`-force-new-cluster` in a cluster with a learner."""

from fixture.members import Member
from fixture.processes import TIMEOUT, kill_tree, wait_for


def test_a_learner_that_is_down_lets_no_split_through(start_cluster):
    cluster = start_cluster(size=3)
    first, _, last = cluster.members
    learner = Member(cluster, "learner")
    addition = {"peerURLs": [f"http://{learner.peer_address}"], "isLearner": True}
    wait_for(lambda: first.gateway.try_call("cluster/member/add", addition), "the learner is added")
    learner.start()
    wait_for(lambda: '"learner"' in (last.directory / "members").read_text(), "the last voter knows the learner")

    for member in learner, last:
        kill_tree(member.process)
    last.options = ["-force-new-cluster"]
    last.start()
    assert last.process.wait(TIMEOUT) == 78
    assert "would split a cluster" in last.read_log()
