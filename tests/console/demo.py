"""`etcdctl demo` on a terminal, where its cluster stays up."""

import contextlib
import os
import pty
import re
import select
import subprocess
from pathlib import Path

from fixture.processes import TIMEOUT, run


class Demo:
    """A demo that has finished its steps. `url` is the address that it has printed for the console."""

    def __init__(self, transcript):
        self.url = re.search(r'http://\S+/mod/dashboard/\S*', transcript)[0]
        self.directory = Path(re.search(r'^ *cd (\S+)', transcript, re.MULTILINE)[1])

    def ctl(self, *arguments, status=0):
        return run(self.directory / 'etcdctl', *arguments, status=status)

    def attempt(self, *arguments):
        """Return the output of a command whose status depends on the load of the machine."""
        return subprocess.run([self.directory / 'etcdctl', *arguments], capture_output=True, text=True, timeout=TIMEOUT, check=False).stdout


@contextlib.contextmanager
def start_demo(programs):
    terminal, device = pty.openpty()
    process = subprocess.Popen(['setpriv', '--pdeathsig', 'TERM', programs / 'etcdctl', 'demo'], stdin=device, stdout=device, stderr=device)
    os.close(device)
    try:
        yield Demo(read_transcript(terminal))
    finally:
        process.terminate()
        process.wait(TIMEOUT)
        os.close(terminal)


def read_transcript(terminal):
    """Return what the demo prints until it waits for Ctrl-C, and press Enter at each pause."""
    printed, pauses = b'', 0
    # Reading fails once the demo has exited.
    with contextlib.suppress(OSError):
        while select.select([terminal], [], [], TIMEOUT)[0]:
            printed += os.read(terminal, 4096)
            if re.search(rb'/mod/dashboard/.*Ctrl-C', printed, re.DOTALL):
                return printed.decode()
            if printed.count(b'Enter') > pauses:
                pauses += 1
                os.write(terminal, b'\n')
    raise AssertionError(f'the demo has not invited to its console:\n{printed.decode()}')
