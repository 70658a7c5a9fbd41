"""The host of a run, and the speed of its disk."""
import multiprocessing
import os
import statistics
import tempfile
import time

BLOCK, BLOCKS = 4096, 500


def describe(folder):
    """The host, as far as it matters."""
    with open("/proc/cpuinfo", encoding="utf-8") as file:
        model = next((line.split(":")[1].strip() for line in file if line.startswith("model name")), "unknown model")
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    return "%s, %d processors, %.0f GiB, Linux %s; a write of 4 KiB with its sync takes %.2f ms" % (
        model, os.cpu_count(), memory, os.uname().release.split("-")[0], time_sync(folder, 1))


def time_sync(folder, writers):
    """The median milliseconds for a write with its fdatasync, while this many processes write a file each."""
    barrier, queue = multiprocessing.Barrier(writers), multiprocessing.Queue()
    arguments = folder, barrier, queue
    children = [multiprocessing.Process(target=write_blocks, args=arguments, daemon=True) for _ in range(writers)]
    for child in children:
        child.start()
    times = [one for _ in children for one in queue.get(timeout=120)]
    for child in children:
        child.join()
    return statistics.median(times)


def write_blocks(folder, barrier, queue):
    times = []
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        # Preallocated by writing, so that a sync has no metadata to save.
        for _ in range(BLOCKS):
            file.write(bytes(BLOCK))
        os.fsync(file)
        barrier.wait()
        for block in range(BLOCKS):
            start = time.monotonic()
            os.pwrite(file.fileno(), b"x" * BLOCK, block * BLOCK)
            os.fdatasync(file)
            times.append((time.monotonic() - start) * 1e3)
    queue.put(times)
