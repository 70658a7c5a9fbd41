"""A client that looks for the slowest request. It is a separate process, so that the load does not hold it up."""
import http.client
import multiprocessing
import time

PAUSE_SECONDS = 0.005


class Probe:
    """Writes a key again and again during the `with` block. Then `slowest` has the longest time in milliseconds."""

    def __init__(self, cluster):
        self.stop, self.queue = multiprocessing.Event(), multiprocessing.Queue()
        self.child = multiprocessing.Process(target=run, args=(cluster.ports[0], self.stop, self.queue), daemon=True)

    def __enter__(self):
        self.child.start()
        return self

    def __exit__(self, error, *_):
        if error:
            self.child.kill()
        else:
            self.stop.set()
            self.slowest = self.queue.get(timeout=30)
        self.child.join()


def run(port, stop, queue):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    connection.connect()
    times = []
    while not stop.is_set():
        start = time.monotonic()
        connection.request("PUT", "/v2/keys/probe?value=x")
        answer = connection.getresponse()
        answer.read()
        times.append((time.monotonic() - start) * 1e3)
        if answer.status not in (200, 201):
            raise RuntimeError(f"the probe was refused with status {answer.status}")
        time.sleep(PAUSE_SECONDS)
    queue.put(max(times))
