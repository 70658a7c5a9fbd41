"""TCP relays that give the links between members a round-trip time."""

import collections
import contextlib
import multiprocessing
import select
import socket
import time


@contextlib.contextmanager
def relays(targets, round_trip_ms):
    """Yield an address for each target port. `round_trip_ms` is a shared value that may change."""
    listeners = {socket.create_server(("127.0.0.1", 0)): port for port in targets}
    process = multiprocessing.Process(target=serve, args=(listeners, round_trip_ms), daemon=True)
    process.start()
    try:
        yield [f"127.0.0.1:{listener.getsockname()[1]}" for listener in listeners]
    finally:
        process.kill()
        process.join()
        for listener in listeners:
            listener.close()


def serve(listeners, round_trip_ms):
    """Forward all connections. Uses select, because epoll rounds its timeout to milliseconds."""
    sinks, delayed = {}, collections.deque()
    while True:
        timeout = max(0, delayed[0][0] - time.monotonic()) if delayed else None
        for source in select.select([*listeners, *sinks], [], [], timeout)[0]:
            if source in listeners:
                sinks.update(connect(source, listeners[source]))
                continue
            data = b""
            with contextlib.suppress(OSError):
                data = source.recv(1 << 16)
            sink = sinks[source] if data else sinks.pop(source)
            delayed.append((time.monotonic() + round_trip_ms.value / 2000, sink, data))
        while delayed and delayed[0][0] <= time.monotonic():
            _, sink, data = delayed.popleft()
            with contextlib.suppress(OSError):
                if data:
                    sink.sendall(data)
                else:
                    sink.shutdown(socket.SHUT_WR)


def connect(listener, port):
    """Accept a connection and return the sink of each direction; none if the target is down."""
    caller, _ = listener.accept()
    try:
        member = socket.create_connection(("127.0.0.1", port))
    except OSError:
        caller.close()
        return {}
    for end in (caller, member):
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return {caller: member, member: caller}
