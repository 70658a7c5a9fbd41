"""The checker accepts a correct history, and names the rule that each planted fault breaks."""

import pytest
from v3_check import check
from v3_history import Event, History, KeyValue, Message, Partition, Read, Renewal, Watch, Write

LEASE = 7


@pytest.fixture
def history():
    """Two transactions, a deletion with a compaction, a write without a response, and a lease that expires."""
    log = [
        Event(2, "/a", "1"), Event(2, "/b", "1"),
        Event(3, "/a", "2"),
        Event(4, "/b", None),
        Event(5, "/c", "3"),
        Event(6, "/l1", "4", LEASE), Event(6, "/l2", "4", LEASE),
        Event(7, "/l1", None), Event(7, "/l2", None),
    ]
    return History(
        log=log,
        writes=[
            Write("m0", 1, 2, {"/a": "1", "/b": "1"}, revision=2, has_changed=True),
            Write("m1", 3, 4, {"/a": "2"}, {"/a": 2}, revision=3, has_changed=True),
            Write("m2", 3, 4, {"/a": "lost"}, {"/a": 2}, revision=3, has_changed=False),
            Write("m0", 5, 6, {"/b": None}, revision=4, has_changed=True),
            Write("m0", 7, None, {"/c": "3"}),
            Write("m0", 11, 12, {"/l1": "4", "/l2": "4"}, lease=LEASE, revision=6, has_changed=True),
        ],
        reads=[Read("m1", 6.5, 7, "/", 4, {"/a": KeyValue("2", 2, 3, 2)})],
        renewals=[Renewal("m0", 10, 11, LEASE, 5), Renewal("m0", 13, 14, LEASE, 5), Renewal("m0", 16, None, LEASE)],
        watches=[
            Watch("m1", "/", 2, [Message(4, log[:3]), Message(5, progress=3), Message(12, log[3:7]), Message(19, log[7:])]),
            Watch("m2", "/", 4, [Message(12, log[3:7])]),
            Watch("m2", "/", 3, [Message(12, compacted=4)]),
        ],
        partitions=[Partition("m0", 15, 20)],
        compactions=[4],
    )


def list_rules(history):
    return {rule for rule, _ in check(history)}


def test_correct_history(history):
    assert check(history) == []


def test_progress_overtakes_an_event(history):
    history.watches[0].messages[1].progress = 4
    assert list_rules(history) == {"progress"}


def test_deposed_leader_renews(history):
    history.renewals[2] = Renewal("m0", 16, 17, LEASE, 5)
    assert list_rules(history) == {"partition", "lease"}


def test_deletion_is_lost_at_compaction(history):
    del history.watches[1].messages[0].events[0]
    assert list_rules(history) == {"compaction"}


def test_watch_from_the_compacted_revision_is_cancelled(history):
    history.watches[1].messages = [Message(12, compacted=4)]
    assert list_rules(history) == {"compaction"}


@pytest.mark.parametrize("batches", [[[0], [1, 2]], [[0, 1], [3]], [[0, 1, 2], [2]], [[2, 0, 1, 3]]],
                         ids=["split", "skipped", "repeated", "reordered"])
def test_wrong_events(history, batches):
    history.watches.append(Watch("m0", "/", 2, [Message(30, [history.log[n] for n in batch]) for batch in batches]))
    assert list_rules(history) == {"watch"}


def test_lease_expires_early(history):
    history.watches[0].messages[-1].received = 17.9
    assert list_rules(history) == {"lease"}


def test_lease_is_reported_lost_early(history):
    history.renewals.append(Renewal("m1", 15, 16, LEASE, 0))
    assert list_rules(history) == {"lease"}


def test_keys_of_a_lease_end_in_two_revisions(history):
    history.log[-1] = history.watches[0].messages[-1].events[-1] = Event(8, "/l2", None)
    assert list_rules(history) == {"expiry"}


def test_stale_read(history):
    history.reads.append(Read("m2", 8, 9, "/a", 3, {"/a": KeyValue("2", 2, 3, 2)}))
    assert list_rules(history) == {"order"}


def test_read_has_a_deleted_key(history):
    history.reads[0].keys["/b"] = KeyValue("1", 2, 2, 1)
    assert list_rules(history) == {"read"}


def test_transaction_is_applied_in_part(history):
    history.writes[0].changes["/d"] = "1"
    assert list_rules(history) == {"atomic"}


def test_two_swaps_succeed_at_one_revision(history):
    history.writes[2].has_changed = True
    assert {"unique", "atomic"} <= list_rules(history)


@pytest.mark.parametrize("write, mod_revision", [(1, 1), (2, 3)], ids=["succeeds", "fails"])
def test_swap_ignores_its_condition(history, write, mod_revision):
    history.writes[write].expected = {"/a": mod_revision}
    assert list_rules(history) == {"compare"}


def test_write_is_applied_twice(history):
    history.log.append(Event(8, "/c", "3"))
    assert list_rules(history) == {"once"}
