"""The completion scripts, in the real shells on a terminal."""

import os
import pty
import re
import select
import subprocess
import termios

import pytest
from fixture.processes import TIMEOUT, run

# For each shell: its command line, the file of the script for the program NAME, and the command that enables it.
SHELLS = {
    "bash": (["bash", "--norc"], "NAME", "source scripts/NAME"),
    "zsh": (["zsh", "-f"], "_NAME", "bindkey -e; fpath=(~/scripts $fpath); autoload compinit; compinit -u"),
    "fish": (["fish", "--no-config"], "NAME.fish", "set fish_complete_path ~/scripts"),
}

# What is typed before Tab, and the words that result.
CASES = [
    ("hoo", "hook"),
    ("v3 lease keep", "v3 lease keep-alive"),
    ("help rollout unp", "help rollout unpause"),
    ("-C http://127.0.0.1:4001 --output=json hook sche", "-C http://127.0.0.1:4001 --output=json hook schema"),
    ("-u 'a b' doc", "-u a b doctor"),
    ("set /a b --undo", "set /a b --undo-on-failure"),
    ("hook run --ca-f", "hook run --ca-file"),
    ("-o ext", "-o extended"),
    ("ls --output=ext", "ls --output=extended"),
    ("apply my", "apply my keys.yaml"),
    ("ls --ca-file=my", "ls --ca-file=my keys.yaml"),
    ("hook run --dir dra", "hook run --dir drafts"),
    ("elec", "elec"),
]


class Shell:
    """An interactive shell that has the script for the program `name`."""

    def __init__(self, programs, processes, shell, name):
        command, file, setup = SHELLS[shell]
        self.name, home = name, processes.folder
        for folder in "bin", "scripts", "drafts":
            (home / folder).mkdir()
        for other in "my keys.yaml", "draft.txt":
            (home / other).touch()
        (home / "bin" / name).symlink_to(programs / "etcdctl")
        self.script = run(home / "bin" / name, "completion", shell)
        (home / "scripts" / file.replace("NAME", name)).write_text(self.script)

        self.keyboard, terminal = pty.openpty()
        termios.tcsetwinsize(terminal, (24, 200))
        variables = [f"HOME={home}", f"PATH={home}/bin:/usr/bin:/bin", "TERM=xterm", "ETCDCTL_CONFIG=/dev/null"]
        streams = {"stdin": terminal, "stdout": terminal, "stderr": terminal}
        self.process = subprocess.Popen(["setsid", "--ctty", "env", "-i", *variables, *command], cwd=home, **streams)
        os.close(terminal)
        self.execute(setup.replace("NAME", name))

    def close(self):
        self.process.kill()
        self.process.wait()
        os.close(self.keyboard)

    def enter(self, keys):
        """Type a line that prints words between "RESULT" and "END", and return them."""
        os.write(self.keyboard, f"{keys}\r".encode())
        screen = b""
        while not (found := re.search(rb"RESULT(.*?)END", screen)):
            assert select.select([self.keyboard], [], [], TIMEOUT)[0], screen
            screen += os.read(self.keyboard, 4096)
        return found[1].decode().strip()

    def execute(self, line):
        self.enter(f"{line}; echo RES''ULT END")

    def complete(self, typed):
        # After the Tab, Ctrl-E and Ctrl-A turn the line into the arguments of echo.
        words = self.enter(f"{self.name} {typed}\t\x05 END\x01echo RES''ULT ")
        return words.removeprefix(f"{self.name} ").removesuffix("/")


@pytest.fixture
def shell(programs, processes, request):
    started = Shell(programs, processes, *request.param)
    yield started
    started.close()


@pytest.mark.parametrize("shell", [(shell, name) for shell in SHELLS for name in ("etcdctl", "oxetcdctl")], indirect=True, ids="-".join)
def test_a_short_script_completes_commands_flags_values_and_files(shell):
    assert len(shell.script) < 2000
    assert [(typed, shell.complete(typed)) for typed, _ in CASES] == CASES

    shell.execute("export ETCDCTL_DEFAULT_API=3")
    assert shell.complete("elec") == "elect"


@pytest.mark.parametrize("shell", [("bash", "etcdctl")], indirect=True, ids="-".join)
@pytest.mark.parametrize("variables", ["ETCDCTL_TIMEOUT=never", "ETCDCTL_DEFAULT_API=4", "ETCDCTL_DEFAULT_API=3 ETCDCTL_DEBUG=maybe"])
def test_an_invalid_variable_does_not_break_completion(shell, variables):
    shell.execute(f"export {variables}")
    assert shell.complete("hoo") == "hook"
