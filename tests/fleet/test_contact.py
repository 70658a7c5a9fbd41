"""The daemon's survey of new connections, by which a turn finds a lockout. Needs root."""

import json
import signal

from fixture.fleet import Fleet, Host, request
from fixture.processes import wait_for

CONTACT = "/v2/local/contact"
OPEN = {("client", "open"), ("peer", "open")}
REFUSED = {("client", "refused"), ("peer", "refused")}


def survey(host, direction):
    status, body = request(host.as_root(), "GET", CONTACT)
    assert status == 200, body
    return {(probe["port"], probe["state"]) for probe in json.loads(body)[direction]}


def test_a_worker_is_the_witness_of_a_sole_member(programs, processes):
    fleet = Fleet(programs, processes, 1)
    member = fleet.members[0].start().wait_until_served()
    assert survey(member, "inbound") == survey(member, "outbound") == set()

    worker = Host(fleet, "w1").start("-proxy", "on", "-peers", fleet.peers).wait_until_served()
    wait_for(lambda: survey(member, "inbound") == OPEN, "the worker connects to both ports")
    assert request(worker.as_guest(), "GET", CONTACT)[0] == 403

    # A frozen daemon is no fault of the network.
    member.process.send_signal(signal.SIGSTOP)
    assert survey(worker, "outbound") == OPEN

    member.process.kill()
    member.process.wait()
    assert survey(worker, "outbound") == REFUSED
