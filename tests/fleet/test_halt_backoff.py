"""While the failed values remain, writes of other keys are tried after growing delays. Needs root."""

import time

import pytest
from fixture.keys_file import PREFIX
from fixture.pipeline import Pipeline
from fixture.processes import wait_for


def count_tries(hosts):
    return sorted(host.count("begins", "bad") for host in hosts)


def wait_for_halt(ci, hosts, tries):
    """Wait until one host has tried the bad value that often, and has rolled back. Return the halt."""

    def find_halt():
        rollout = ci.read_rollout()
        is_idle = not any(host["hasTurn"] for host in rollout["hosts"])
        return count_tries(hosts) == [0, tries] and is_idle and rollout["halt"]

    return wait_for(find_halt, f"{tries} tries have failed", interval=0.2)


def delay_tries(programs, processes, api):
    """Return a fleet in which a bad value has failed, and then a write of another key."""
    ci = Pipeline(programs, processes, api)
    hosts = [ci.add_host("w1"), ci.add_host("w2")]

    ci.put(f"{PREFIX}/value", "bad")
    assert "retryAt" not in wait_for_halt(ci, hosts, 1)

    ci.put(f"{PREFIX}/tick", "0")
    assert wait_for_halt(ci, hosts, 2)["retryAt"] > time.time()
    return ci, hosts


def write_and_be_refused(ci, tick):
    before = max(host["index"] for host in ci.read_rollout()["hosts"])
    ci.put(f"{PREFIX}/tick", str(tick))

    def are_refused():
        listed = ci.read_rollout()["hosts"]
        return all(host["index"] > before and host.get("blocker", {}).get("kind") == "halted" for host in listed)

    wait_for(are_refused, "all hosts have asked for a turn", interval=0.2)


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_busy_key_causes_no_further_try_and_a_correction_is_not_delayed(programs, processes, api):
    ci, hosts = delay_tries(programs, processes, api)
    for tick in range(1, 4):
        write_and_be_refused(ci, tick)
    assert count_tries(hosts) == [0, 2]
    assert [host.read() for host in hosts] == ["first", "first"]

    retry_at = ci.read_rollout()["halt"]["retryAt"]
    assert time.strftime("%F %TZ", time.gmtime(retry_at)) in ci.attempt("rollout", "status").stdout

    ci.put(f"{PREFIX}/value", "good")
    wait_for(lambda: any(host.count("begins", "good") for host in hosts), "a host tries the correction")
    assert time.time() < retry_at
    for host in hosts:
        host.wait_until_settled("good")


def test_a_client_that_waits_and_an_operator_get_their_try_at_once(programs, processes):
    ci, hosts = delay_tries(programs, processes, "v2")

    ci.ctl("set", f"{PREFIX}/tick", "awaited", "--wait", status=5)
    assert count_tries(hosts) == [0, 3]

    ci.member.ctl("rollout", "resume", PREFIX)
    wait_for_halt(ci, hosts, 4)

    # Another key can be the correction too, because the file begins with it.
    ci.ctl("set", f"{PREFIX}/mode", "not-", "--wait")
    assert [host.read() for host in hosts] == ["not-bad", "not-bad"]


def test_a_guarded_write_is_tried_at_once_and_not_undone_for_the_earlier_bad_value(programs, processes):
    ci, hosts = delay_tries(programs, processes, "v2")
    _, bad, *_ = ci.list_changes()

    # An undo would restore values that have failed too, and the host would try those again.
    ci.ctl("set", f"{PREFIX}/tick", "guarded", "--undo-on-failure", status=5)
    outcome = ci.list_changes()[0]["outcome"]
    assert bad["id"] in [suspect["id"] for suspect in outcome["suspects"]]
    assert ci.list_undone() == []

    wait_for_halt(ci, hosts, 3)
    write_and_be_refused(ci, "plain")
