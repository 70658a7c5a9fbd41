"""A job of a deployment pipeline: one `etcdctl apply --wait --undo-on-failure`, or one `etcdctl restart`."""

import time

from .findings import Stuck
from .journal import start_thread


class Job:
    """A running or finished job. Its output goes to the timeline, but the oracle never reads it."""

    is_restart = False

    def __init__(self, site, commit):
        self.site = site
        self.commit = commit
        self.name = f"job{next(site.numbers)}"
        self.is_cancelled = False
        self.began = time.monotonic()
        self.ended = None
        self.status = None
        self.states_at_exit = None

        path = site.write_keys_file(commit, self.name)
        arguments = self.list_arguments(path)
        site.journal.note(self.name, " ".join(arguments))
        command = [site.etcdctl, *site.client_options, *arguments]
        self.process = site.journal.start(self.name, *command, cwd=path.parent, is_in_timeline=True)
        start_thread(self.record_exit)

    def list_arguments(self, path):
        # The files of a soak share their prefixes, so a file may remove keys that another one has written.
        return ["apply", path.name, "--wait", "--undo-on-failure", "--take-over"]

    def record_exit(self):
        status = self.process.wait()
        witness = self.site.witness
        with witness.changed:
            self.states_at_exit = witness.read_states()
            self.ended = time.monotonic()
            self.status = status
            self.site.journal.note(self.name, f"exits with {status}")
            witness.changed.notify_all()

    def wait(self):
        if not self.site.witness.wait_until(lambda: self.ended, self.site.timers.patience):
            raise Stuck(f"{self.name} does not end")
        return self

    def cancel(self, signal):
        if self.status is None:
            self.site.journal.note(self.name, f"is cancelled with {signal.name}")
            self.is_cancelled = True
            self.process.send_signal(signal)
        self.wait()

    def is_bad(self):
        defects = [revision.defect for revision in self.commit.values() if revision.defect]
        return any(defect.is_certain or self.status != 0 for defect in defects)

    def overlaps(self, other):
        return other is not self and other.began < self.ended and self.began < other.ended


class RestartJob(Job):
    """The restart of a service. Its commit has only that service, with the revision that is in force."""

    is_restart = True

    def list_arguments(self, _path):
        return ["restart", *self.commit]
