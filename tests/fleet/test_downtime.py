"""The time during which all members are down does not count towards a TTL. Needs root."""

import time

from fixture.fleet import Fleet, request
from fixture.processes import wait_for

TTL_SECONDS = 8


def test_a_key_outlives_an_outage_that_is_longer_than_its_ttl(programs, processes):
    [member] = Fleet(programs, processes, 1).members
    member.start().wait_until_served()
    member.ctl("set", "/session", "kept", "--ttl", str(TTL_SECONDS))
    member.stop()

    # No condition can be polled, because the passing time is the subject of the test.
    time.sleep(TTL_SECONDS + 1)
    member.start().wait_until_served()

    def has_expired(key):
        return request(member.as_root(), "GET", f"/v2/keys/{key}?quorum=true")[0] == 404

    # Once this key is gone, the leader has looked for expired keys since its start.
    member.ctl("set", "/short", "1", "--ttl", "1")
    wait_for(lambda: has_expired("short"), "the short TTL ends")
    assert member.ctl("get", "/session") == "kept\n"

    wait_for(lambda: has_expired("session"), "the rest of the TTL ends")
