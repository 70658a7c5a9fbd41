"""The clients of the balancer. They never retry."""

import asyncio
import contextlib
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field

QUICK_PER_SECOND = 20
# On average, each backend has one slow request in flight.
SLOW_PER_SECOND_AND_BACKEND = 0.5
TIMEOUT = 30


@dataclass
class Tally:
    requests: int = 0
    failures: list[str] = field(default_factory=list)


async def fetch(address: str, port: int, path: str) -> tuple[int, str]:
    """Return the status and the body of a response. Status 0 stands for none."""
    try:
        async with asyncio.timeout(TIMEOUT):
            reader, writer = await asyncio.open_connection(address, port)
            with contextlib.closing(writer):
                writer.write(f"GET {path} HTTP/1.0\r\n\r\n".encode())
                head, _, body = (await reader.read()).decode().partition("\r\n\r\n")
    except OSError as error:
        return 0, repr(error)
    return (int(head.split()[1]), body) if head else (0, "an empty response")


async def send_requests(address: str, path: str, per_second: float, tally: Tally, is_over: threading.Event) -> None:
    began = time.monotonic()

    async def send() -> None:
        status, body = await fetch(address, 80, path)
        tally.requests += 1
        if status != 200:
            tally.failures.append(f"{path} after {time.monotonic() - began:.1f} s: {status or body}")

    async with asyncio.TaskGroup() as requests:
        while not is_over.is_set():
            requests.create_task(send())
            await asyncio.sleep(1 / per_second)


@contextlib.contextmanager
def sending_traffic(address: str, backends: int, tally: Tally) -> Iterator[None]:
    """Send quick and slow requests to the balancer at an address, and wait for the last responses at the end."""
    is_over = threading.Event()
    rates = {"/": QUICK_PER_SECOND, "/slow": SLOW_PER_SECOND_AND_BACKEND * backends}

    async def send_both() -> None:
        await asyncio.gather(*(send_requests(address, path, rate, tally, is_over) for path, rate in rates.items()))

    thread = threading.Thread(target=lambda: asyncio.run(send_both()))
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
