"""Processes that end with their test."""

import contextlib
import subprocess

import psutil

# Generous: it only bounds the wait for something that is broken.
TIMEOUT = 60


def run(*command, stdin="", status=0):
    """Run a command to its end and check its exit status. Return its output, or its errors if it was to fail."""
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert done.returncode == status, f"{command}: status {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stderr if status else done.stdout


def kill_tree(process):
    """Kill a process and its descendants at once, as the loss of their host would."""
    if process.poll() is None:
        root = psutil.Process(process.pid)
        found = set()
        # Stopped first, so that none starts another or reacts to the end of another.
        while new := {root, *root.children(recursive=True)} - found:
            found |= new
            for one in new:
                with contextlib.suppress(psutil.NoSuchProcess):
                    one.suspend()
        for one in found:
            with contextlib.suppress(psutil.NoSuchProcess):
                one.kill()
    process.wait()


class Processes(contextlib.ExitStack):
    """The background processes of a test, with their logs in one folder."""

    def __init__(self, folder):
        super().__init__()
        self.folder = folder

    def start(self, name, *command, **options):
        """Start a command, whose output is appended to the log of that name."""
        with open(self.folder / f"{name}.log", "ab") as log:
            options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "cwd": self.folder, **options}
            process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], **options)
        self.callback(kill_tree, process)
        return process

    def read_log(self, name):
        return (self.folder / f"{name}.log").read_text(errors="replace")
