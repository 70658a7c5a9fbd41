"""Notes: a WSGI application, and the commands migrate, work and clean."""

import json
import signal
import socket
import sys
import threading
from pathlib import Path
from typing import Any
from wsgiref.types import StartResponse, WSGIEnvironment

import psycopg  # type: ignore[import-not-found]
import redis  # type: ignore[import-not-found]

VERSION = "1.0.0"

# Read these once, because a deployment replaces the files while the old release still runs.
CONFIG = json.loads(Path("/etc/notes/config.json").read_text())
MIGRATIONS = {path.name: path.read_text() for path in Path(__file__).with_name("migrations").glob("*.sql")}

QUEUE = redis.Redis(**CONFIG["redis"], socket_connect_timeout=2, socket_timeout=5)


def connect(program: str) -> Any:
    """Connects to PostgreSQL under a name that shows the running version in pg_stat_activity."""
    name = f"notes-{program} {VERSION}"
    return psycopg.connect(**CONFIG["postgres"], application_name=name, autocommit=True, connect_timeout=2)


def pending_migrations(db: Any) -> list[str]:
    applied = {name for (name,) in db.execute("SELECT name FROM migrations")}
    return sorted(MIGRATIONS.keys() - applied)


def require_schema(db: Any) -> None:
    """Refuses to run ahead of the migrations, as a timer or a reboot could during a deployment."""
    if pending := pending_migrations(db):
        raise RuntimeError(f"release {VERSION} needs the migrations {', '.join(pending)}")


def respond(environ: WSGIEnvironment, db: Any) -> tuple[str, object]:
    """Returns the status and the JSON body for a request."""
    match environ["REQUEST_METHOD"], environ["PATH_INFO"]:
        case "GET", "/health":
            require_schema(db)
            QUEUE.ping()
            (role,) = db.execute("SELECT session_user").fetchone()
            return "200 OK", {"version": VERSION, "host": socket.gethostname(), "role": role}
        case "GET", "/notes":
            rows = db.execute("SELECT id, body, words FROM notes ORDER BY id DESC LIMIT 20")
            return "200 OK", [{"id": note_id, "body": body, "words": words} for note_id, body, words in rows]
        case "POST", "/notes":
            body = environ["wsgi.input"].read().decode(errors="replace")
            (note_id,) = db.execute("INSERT INTO notes (body) VALUES (%s) RETURNING id", [body]).fetchone()
            QUEUE.rpush("uncounted", note_id)
            return "201 Created", {"id": note_id}
        case _:
            return "404 Not Found", {"error": "not found"}


def application(environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
    with connect("web") as db:
        status, body = respond(environ, db)

    start_response(status, [("Content-Type", "application/json")])
    return [json.dumps(body).encode() + b"\n"]


def migrate() -> None:
    """Applies the pending migrations in one transaction, so that a failure leaves the schema as it was."""
    with connect("migrate") as db, db.transaction():
        # Requests queue behind a migration that waits for a lock, so give up early.
        db.execute("SET LOCAL lock_timeout = '2s'")
        db.execute("CREATE TABLE IF NOT EXISTS migrations (name text PRIMARY KEY)")
        for name in pending_migrations(db):
            print(f"applying {name}", flush=True)
            db.execute(MIGRATIONS[name])
            db.execute("INSERT INTO migrations VALUES (%s)", [name])


def work() -> None:
    """Counts the words of queued notes, and finishes the current note after SIGTERM."""
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda _signal, _frame: stopping.set())

    with connect("worker") as db:
        require_schema(db)
        while not stopping.is_set():
            # Keep the job queued until it is done, so that a crash cannot lose it. Counting twice is harmless.
            if job := QUEUE.blmove("uncounted", "uncounted", timeout=1):
                db.execute(r"UPDATE notes SET words = regexp_count(body, '\S+') WHERE id = %s", [int(job)])
                QUEUE.lrem("uncounted", 1, job)


def clean() -> None:
    with connect("cleanup") as db:
        require_schema(db)
        deleted = db.execute("DELETE FROM notes WHERE created < now() - interval '30 days'").rowcount
        print(f"release {VERSION} deleted {deleted} notes")


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["migrate"]:
            migrate()
        case ["work"]:
            work()
        case ["clean"]:
            clean()
        case _:
            sys.exit("usage: notes.py migrate|work|clean")
