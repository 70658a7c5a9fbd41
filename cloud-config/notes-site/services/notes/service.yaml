packages: [gunicorn, python3-psycopg, python3-redis]
# A new host or password must be known to the database's host before the migration connects.
after: [firewall, postgres, redis]
secrets: [db_passwords, redis_password]
# The old release still runs during the migration, and stays if the migration fails.
before-start: runuser -u notes -- python3 /opt/notes/notes.py migrate
# A migration of a large table can exceed the default of 5 minutes.
timeout: 30m
# These units share their code and configuration, so they change and roll back together.
restart: [notes.socket, notes, notes-worker, notes-cleanup.timer]
port: 8000
health: /health
files:
  # The group comes from sysusers.d/notes.conf, which a host applies before it writes the other files.
  /etc/notes/config.json: {owner: "root:notes", mode: "0640"}
