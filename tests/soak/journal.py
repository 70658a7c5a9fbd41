"""One log for all processes of a fleet, and the timeline of the current trial."""

import os
import threading
import time

from fixture.processes import Processes


def start_thread(work, *arguments):
    thread = threading.Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread


class Journal(Processes):
    """Processes whose output is merged, with times, into `fleet.log`.

    A process ends with the thread that has started it, so only the fleet's own thread may call `start`.
    """

    def __init__(self, folder):
        super().__init__(folder)
        self.began = time.monotonic()
        self.path = folder / "fleet.log"
        self.timeline = []
        self.lock = threading.Lock()
        self.file = self.path.open("a", buffering=1)
        self.callback(self.close_file)

    def close_file(self):
        with self.lock:
            self.file.close()

    def start(self, name, *command, is_in_timeline=False, **options):
        reader, writer = os.pipe()
        start_thread(self.copy_output, name, reader, self.note if is_in_timeline else self.log)
        try:
            # A session of its own keeps Ctrl-C from the program. With autogroups, it also has its own CPU share.
            return super().start("fleet", *command, stdout=writer, stderr=writer, start_new_session=True, **options)
        finally:
            os.close(writer)

    def copy_output(self, name, reader, write):
        with open(reader, errors="replace") as lines:
            for line in lines:
                write(name, line.rstrip())

    def log(self, source, text):
        line = f"{time.monotonic() - self.began:9.3f} {source}: {text}"
        with self.lock:
            if not self.file.closed:
                self.file.write(line + "\n")
        return line

    def note(self, source, text):
        """Log an event, and add it to the timeline."""
        self.timeline.append(self.log(source, text))
