"""Records which functions the services of a booted host run, with a breakpoint on each. It needs x86-64."""

import contextlib
import ctypes
import os
import signal
import threading
from collections import defaultdict
from pathlib import Path

from fixture.processes import run

from .hosts import Host, call

# The arguments of the processes that stay. The pages of any other process are unmapped when it exits.
SERVICES = {"/usr/bin/etcd", "/usr/bin/etcdctl announce", "/usr/bin/etcdctl hook run --all"}
# The first arguments of the short processes that a change waits for. Each of their page faults delays it.
COMMANDS = ("etcdctl --render-templates", "/usr/bin/etcdctl set")

# From ptrace(2) and wait(2).
PEEKUSER, POKEUSER, CONT, SEIZE = 3, 6, 7, 0x4206
TRACE_FORK_VFORK_CLONE_EXEC = 0x1E
EVENT_EXEC = 4
RIP_OFFSET = 16 * 8
WALL_WNOTHREAD = 0x60000000
BREAKPOINT = 0xCC

ptrace = ctypes.CDLL(None, use_errno=True).ptrace
ptrace.argtypes = [ctypes.c_long] * 4
ptrace.restype = ctypes.c_long


class Program:
    """The functions of a program that has its symbols."""

    def __init__(self, file: Path) -> None:
        # Functions with identical code share an address.
        self.symbols: dict[int, list[str]] = defaultdict(list)
        for line in run("readelf", "--wide", "--syms", file).splitlines():
            match line.split():
                case [_, address, size, "FUNC", _, _, section, name] if section != "UND" and size != "0":
                    self.symbols[int(address, 16)].append(name)
        assert self.symbols, f"{file} has no symbols"

        self.start = min(self.symbols)
        self.length = max(self.symbols) + 1 - self.start


class Coverage:
    """The functions of a program that have run on one host."""

    def __init__(self, program: Program) -> None:
        self.program = program
        self.addresses: set[int] = set()
        self.code = b""
        # The code with a breakpoint on each function that has not run yet.
        self.patched = bytearray()

    def set_breakpoints(self, memory: int, base: int) -> None:
        start = self.program.start
        if not self.code:
            self.code = os.pread(memory, self.program.length, base + start)
            self.patched = bytearray(self.code)
            for address in self.program.symbols:
                self.patched[address - start] = BREAKPOINT
        os.pwrite(memory, self.patched, base + start)

    def record(self, memory: int, base: int, address: int) -> None:
        """Note that a function runs, and remove its breakpoint."""
        self.addresses.add(address)
        offset = address - self.program.start
        self.patched[offset] = self.code[offset]
        os.pwrite(memory, self.code[offset : offset + 1], base + address)


class Tracer(threading.Thread):
    """Follows all processes that a host's systemd starts from now on, until the host ends."""

    def __init__(self, host: Host, programs: dict[str, Program]) -> None:
        super().__init__(daemon=True)
        self.init = int(call("host_init", host.name))
        self.coverage = {name: Coverage(program) for name, program in programs.items()}
        self.traced_services: set[str] = set()
        self.traces_commands = False

        self.has_attached = threading.Event()
        self.start()
        assert self.has_attached.wait(10), f"cannot trace the systemd of {host.name}"

    def run(self) -> None:
        assert ptrace(SEIZE, self.init, 0, TRACE_FORK_VFORK_CLONE_EXEC) == 0, os.strerror(ctypes.get_errno())
        self.has_attached.set()

        with contextlib.suppress(ChildProcessError):
            while True:
                thread, status = os.waitpid(-1, WALL_WNOTHREAD)
                if os.WIFSTOPPED(status):
                    # A stopped thread can be killed at any moment.
                    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                        ptrace(CONT, thread, 0, self.handle_stop(thread, status))

    def handle_stop(self, thread: int, status: int) -> int:
        """Return the signal that the thread is to receive, or 0."""
        event = status >> 16
        if event == EVENT_EXEC:
            self.handle_exec(thread)
        if event:
            return 0
        if os.WSTOPSIG(status) != signal.SIGTRAP:
            return os.WSTOPSIG(status)

        name, base = find_program(thread)
        position = ptrace(PEEKUSER, thread, RIP_OFFSET, 0) - 1
        if position - base in self.coverage[name].program.symbols:
            with open(f"/proc/{thread}/mem", "r+b", buffering=0) as memory:
                self.coverage[name].record(memory.fileno(), base, position - base)
            ptrace(POKEUSER, thread, RIP_OFFSET, position)
        return 0

    def handle_exec(self, process: int) -> None:
        command = Path(f"/proc/{process}/cmdline").read_text(errors="replace").replace("\0", " ").strip()
        if command in SERVICES:
            self.traced_services.add(command)
        elif not (self.traces_commands and command.startswith(COMMANDS)):
            return

        name, base = find_program(process)
        with open(f"/proc/{process}/mem", "r+b", buffering=0) as memory:
            self.coverage[name].set_breakpoints(memory.fileno(), base)


def find_program(thread: int) -> tuple[str, int]:
    """Return the name and the address of a thread's program."""
    file = os.readlink(f"/proc/{thread}/exe")
    with open(f"/proc/{thread}/maps") as mappings:
        for line in mappings:
            if line.endswith(f"{file}\n"):
                return Path(file).name, int(line.partition("-")[0], 16)
    raise ProcessLookupError(thread)
