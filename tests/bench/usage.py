"""What the processes of a cluster use: processor time, system calls, memory and disk writes."""
import contextlib
import functools
import glob
import os
import shutil
import signal
import subprocess
import tempfile
import time

EVENT = "raw_syscalls:sys_enter"
PERF = ["perf", "stat", "-x", ",", "-e", EVENT]


def cpu_time(cluster):
    """The processor time of all members in µs, including threads that have ended."""
    # The clock that clock_getcpuclockid(3) returns; Python does not have that function.
    return sum(time.clock_gettime((~member.pid << 3) | 2) for member in cluster.members) * 1e6


def switches(cluster):
    """The context switches of each running thread."""
    counts = {}
    for member in cluster.members:
        for path in glob.glob(f"/proc/{member.pid}/task/*/status"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError), open(path) as file:
                counts[path] = sum(int(line.split()[1]) for line in file if "ctxt_switches" in line)
    return counts


def memory(cluster):
    """The resident memory of the first member, in bytes."""
    with open(f"/proc/{cluster.members[0].pid}/statm") as file:
        return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def disk_writes(cluster):
    """The bytes that all members have written to disk."""
    total = 0
    for member in cluster.members:
        with open(f"/proc/{member.pid}/io") as file:
            total += next(int(line.split()[1]) for line in file if line.startswith("write_bytes"))
    return total


def run(command):
    """The output of a client."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=180)
    if done.returncode:
        raise RuntimeError(f"{command[0]} failed: {done.stderr[-500:]}")
    return done.stdout


def count_cpu(cluster, command):
    """The output of a client, and the processor time and context switches of the members while it ran."""
    before, start = switches(cluster), cpu_time(cluster)
    output = run(command)
    return output, {"cpu": cpu_time(cluster) - start,
                    "switches": sum(now - before.get(thread, 0) for thread, now in switches(cluster).items())}


@functools.cache
def find_syscall_counter():
    """The program that can count system calls on this host, or None."""
    for command in (PERF, ["strace", "-c"]):
        if shutil.which(command[0]) and subprocess.run([*command, "true"], capture_output=True).returncode == 0:
            return command[0]
    return None


def count_syscalls(cluster, command):
    """The output of a client, and the system calls of the members while it ran."""
    with tempfile.NamedTemporaryFile("r") as report:
        options = ["-o", report.name, "-p", ",".join(str(member.pid) for member in cluster.members)]
        if find_syscall_counter() == "perf":
            output = run([*PERF, *options, "--", *command])
            return output, {"syscalls": next(int(line.split(",")[0]) for line in report if EVENT in line)}
        with subprocess.Popen(["strace", "-q", "-c", "-f", "-U", "calls", *options]) as strace:
            try:
                time.sleep(0.3)     # until it is attached
                output = run(command)
            finally:
                strace.send_signal(signal.SIGINT)
        return output, {"syscalls": next(int(line.split()[0]) for line in report if "total" in line)}
