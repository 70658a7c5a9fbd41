packages: [postgresql-17]
after: [firewall]
secrets: [db_passwords]
# Printing one setting parses all of them, so a typing error does not stop the only database.
check: runuser -u postgres -- /usr/lib/postgresql/17/bin/postgres --config-file=/etc/postgresql/17/main/postgresql.conf -C port
# This unit runs the server. Debian's postgresql.service only groups such units.
restart: postgresql@17-main
# Roles live in the database, so they need a running server. The passwords reach psql in the file.
after-start: runuser -u postgres -- psql -X -q -v ON_ERROR_STOP=1 -f /etc/postgresql/roles.sql
port: 5432
health: pg_isready -q
files:
  # A new client or password must not restart the only database. An edit of site.conf does restart it.
  /etc/postgresql/17/main/pg_hba.conf: {owner: "postgres:postgres", mode: "0640", on-change: reload}
  /etc/postgresql/roles.sql: {owner: "postgres:postgres", mode: "0600", on-change: reload}
