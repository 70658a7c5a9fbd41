"""A client of the JSON gateway of one member."""

import base64
import contextlib
import json
from http.client import HTTPConnection, HTTPException, HTTPSConnection

from processes import TIMEOUT

from cluster import NoAnswer

NOT_FOUND, UNAVAILABLE = 5, 14


class Refused(Exception):
    """An error response, with its gRPC code."""

    def __init__(self, body):
        super().__init__(body)
        error = body["error"] if isinstance(body.get("error"), dict) else body
        self.code = error.get("code", error.get("grpc_code"))


def encode(text):
    return base64.b64encode(text.encode()).decode()


def decode(text):
    return base64.b64decode(text).decode()


def to_range(prefix):
    return {"key": encode(prefix), "range_end": encode(prefix[:-1] + chr(ord(prefix[-1]) + 1))}


def get_revision(response):
    return int(response["header"]["revision"])


@contextlib.contextmanager
def transport_errors():
    try:
        yield
    except (OSError, HTTPException) as error:
        raise NoAnswer(repr(error)) from error


class Stream:
    """A request on a connection of its own, and the messages of its response."""

    def __init__(self, connection, method, path, body, headers):
        self.connection, self.response = connection, None
        with transport_errors():
            connection.request(method, path, body, headers)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.connection.close()

    def read(self):
        """Return the next message. Raise `Refused` for an error, and `NoAnswer` at the end or after the timeout."""
        with transport_errors():
            self.response = self.response or self.connection.getresponse()
            line = self.response.readline()
        try:
            message = json.loads(line)
        except ValueError as error:
            raise NoAnswer(f"status {self.response.status}, then {line[:200]}") from error
        if "error" in message or self.response.status >= 300:
            raise Refused(message)
        return message.get("result", message)


class Gateway:
    """The address of a listener. `tls` is an `ssl.SSLContext`, and `login` a name with its password."""

    def __init__(self, port, tls=None, login=None):
        self.port, self.tls, self.login = port, tls, login

    def send(self, method, path, body=None, headers=None, timeout=TIMEOUT):
        if self.tls:
            connection = HTTPSConnection("127.0.0.1", self.port, timeout=timeout, context=self.tls)
        else:
            connection = HTTPConnection("127.0.0.1", self.port, timeout=timeout)
        return Stream(connection, method, path, body, headers or {})

    def open(self, path, *messages, headers=None, timeout=TIMEOUT):
        """Send the messages of a call without waiting for its response."""
        headers = {"Content-Type": "application/json", **(headers or {})}
        if self.login:
            login = dict(zip(("name", "password"), self.login))
            headers["Authorization"] = Gateway(self.port, self.tls).call("auth/authenticate", login, timeout)["token"]
        body = "".join(json.dumps(message) + "\n" for message in messages).encode()
        return self.send("POST", f"/v3/{path}", body, headers, timeout)

    def call(self, path, message=None, timeout=TIMEOUT):
        with self.open(path, message or {}, timeout=timeout) as stream:
            return stream.read()

    def try_call(self, path, message=None, timeout=3):
        """Return the response, or None after any failure."""
        with contextlib.suppress(NoAnswer, Refused):
            return self.call(path, message, timeout)
        return None

    def put(self, key, value):
        return self.call("kv/put", {"key": encode(key), "value": encode(value)})

    def list(self, prefix):
        kvs = self.call("kv/range", to_range(prefix)).get("kvs", [])
        return {decode(kv["key"]): decode(kv.get("value", "")) for kv in kvs}
