"""The client of the services, and the record of what it has seen."""

import threading
import time
from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

from .paths import read_listing
from .services import Response, send_request

# The events that can prolong one wait. Further ones are taken for a restart loop.
MAX_EVENTS = 30


class State(NamedTuple):
    """The first line of an instance's file, its response if it runs, and the listings of its two folders."""

    file: str
    response: Response | None
    paths: str
    companion_paths: str


class Step(NamedTuple):
    """A restart or a preparation, with the states of all instances when it began."""

    instance: object
    verb: str
    label: str
    time: float
    states: dict


class FailedRequest(NamedTuple):
    target: str
    # Whether a death of a backend explains it.
    follows_death: bool


@dataclass
class Record:
    """The observations between two verdicts."""

    events: int = 0
    requests: int = 0
    failed_requests: list = field(default_factory=list)
    restarts: Counter = field(default_factory=Counter)
    steps: list = field(default_factory=list)
    # The time of each first response, by instance and response.
    first_responses: dict = field(default_factory=dict)
    # The names of the services of which an instance has died.
    deaths: set = field(default_factory=set)


class Witness:
    """Sends a request to each routed backend whenever a service stops or starts, or the balancer reloads.

    Nothing else alters a response, so this misses no outage, however short. Services change only under the lock
    `changed`, so no request is in flight meanwhile, and a slow machine cannot fail one.
    """

    def __init__(self, journal):
        self.journal = journal
        self.changed = threading.Condition()
        self.instances = []
        self.balancer = None
        self.record = Record()

    def observe(self, instance, event):
        """Record an event of an instance. The caller holds `changed`."""
        self.journal.note(instance, event)
        self.record.events += 1
        if instance.has_died:
            self.record.deaths.add(instance.name)
        self.record.first_responses.setdefault((instance, send_request(instance.port)), time.monotonic())

        for name, ports in self.balancer.routes.items():
            if instance is self.balancer or instance.name == name:
                self.send_requests(name, ports)
        self.changed.notify_all()

    def send_requests(self, name, ports):
        self.record.requests += len(ports) or 1
        if not ports:
            self.note_failure(FailedRequest(f"{name}, which has no backend", name in self.record.deaths))

        for port in ports:
            if not send_request(port):
                backend = next(instance for instance in self.instances if instance.port == port)
                self.note_failure(FailedRequest(str(backend), backend.has_died))

    def note_failure(self, request):
        self.journal.note("client", f"failed request to {request.target}")
        self.record.failed_requests.append(request)

    def record_step(self, instance, verb, label):
        with self.changed:
            self.record.steps.append(Step(instance, verb, label, time.monotonic(), self.read_states()))
            if verb == "restart":
                self.record.restarts[instance] += 1

    def read_states(self):
        with self.changed:
            return {instance: read_state(instance) for instance in self.instances}

    def list_unrouted(self):
        backends = [instance for instance in self.instances if instance is not self.balancer]
        return [backend for backend in backends if not self.balancer.has_route(backend)]

    def take_record(self):
        with self.changed:
            record, self.record = self.record, Record()
        return record

    def wait_until(self, condition, patience):
        """Return whether a condition has become true before `patience` seconds have passed without progress.

        Each event counts as progress, so that a slow fleet is not taken for a stuck one.
        """
        with self.changed:
            first = seen = self.record.events
            end = time.monotonic() + patience
            while not condition():
                if seen < self.record.events <= first + MAX_EVENTS:
                    seen = self.record.events
                    end = time.monotonic() + patience
                if time.monotonic() > end:
                    return False
                # A file can change without an event.
                self.changed.wait(1)
        return True


def read_state(instance):
    listings = read_listing(instance.folder), read_listing(instance.companion_folder)
    return State(instance.read_text(), send_request(instance.port), *listings)
