"""An HTTP/2 client with many open requests on one connection, as a worker has."""

import asyncio
import json
from typing import Any

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection

# The checks of headers would take much of the simulation's CPU time.
CONFIGURATION = H2Configuration(
    header_encoding="ascii",
    validate_outbound_headers=False,
    normalize_outbound_headers=False,
    validate_inbound_headers=False,
    normalize_inbound_headers=False,
)


class Response:
    def __init__(self, request: str) -> None:
        self.request = request
        self.headers: dict[str, str] = {}
        self.chunks: asyncio.Queue[bytes | ConnectionError] = asyncio.Queue()

    async def read_chunk(self) -> bytes:
        """Return the next part of the body, which is empty at its end. Fail if the request has failed."""
        chunk = await self.chunks.get()
        if isinstance(chunk, ConnectionError):
            raise chunk

        if int(self.headers[":status"]) >= 300 or self.headers.get("grpc-status", "0") != "0":
            raise RefusedError(f"{self.request}: {self.headers} {chunk!r}")
        return chunk

    async def read(self) -> bytes:
        body = b""
        while chunk := await self.read_chunk():
            body += chunk
        return body

    async def read_json(self) -> Any:
        return json.loads(await self.read())


class RefusedError(Exception):
    """A response with an error status."""


class Connection(asyncio.Protocol):
    def __init__(self, authority: str) -> None:
        self.authority = authority
        self.state = H2Connection(CONFIGURATION)
        self.responses: dict[int, Response] = {}

    def connection_made(self, transport: asyncio.Transport) -> None:
        self.transport = transport
        self.state.initiate_connection()
        self.flush()

    def connection_lost(self, error: Exception | None) -> None:
        for response in self.responses.values():
            response.chunks.put_nowait(ConnectionError(f"{response.request}: the connection has ended: {error}"))

    def data_received(self, data: bytes) -> None:
        for event in self.state.receive_data(data):
            match event:
                case events.ResponseReceived() | events.TrailersReceived():
                    self.responses[event.stream_id].headers.update(event.headers)
                case events.DataReceived() if event.data:
                    self.responses[event.stream_id].chunks.put_nowait(event.data)
                    self.state.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                case events.StreamEnded():
                    self.responses.pop(event.stream_id).chunks.put_nowait(b"")
                case events.StreamReset() if event.stream_id in self.responses:
                    response = self.responses.pop(event.stream_id)
                    response.chunks.put_nowait(ConnectionError(f"{response.request}: {event}"))
        self.flush()

    def flush(self) -> None:
        if data := self.state.data_to_send():
            self.transport.write(data)

    def send(self, method: str, target: str, headers: dict[str, str], body: bytes, *, stays_open: bool) -> Response:
        """Begin a request. Its body must fit into one frame."""
        if self.transport.is_closing():
            raise ConnectionError(f"{method} {target}: the connection has ended")

        stream = self.state.get_next_available_stream_id()
        head = {":method": method, ":scheme": "https", ":authority": self.authority, ":path": target} | headers
        self.state.send_headers(stream, list(head.items()), end_stream=not body)
        if body:
            self.state.send_data(stream, body, end_stream=not stays_open)
        self.flush()

        self.responses[stream] = Response(f"{method} {target}")
        return self.responses[stream]
