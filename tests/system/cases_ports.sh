# The case `ports` of tests/system/run: the check of a `port` does no harm to Debian's servers, and still finds a dead or hung service.
# h1 is the only member, runs the services and has the checkout.
#
#   PORTS_SECONDS=20   how long the scenario `servers` watches the checks
#
# shellcheck shell=bash

ports_list_instances() { host_run h1 etcdctl ls --recursive /services | sed -n 's,^/services/production\.\(.*\)/h1$,\1,p' | sort | xargs; }
ports_has_instances() { [ "$(ports_list_instances)" = "$1" ]; }

# ports_apply SERVICE...: apply a site with these services, which must be in alphabetical order.
ports_apply() {
  printf '%s\n' 'name: production' 'allow: [unlisted-service]' "members: {h1: $(host_address h1)}" \
    "groups: {one: {hosts: [h1], services: [$(IFS=,; echo "$*")]}}" | units_write site.yaml
  print_failure 0 units_run 'etcdctl apply .' >/dev/null
  within 20 ports_has_instances "$*"
}

# ports_count_connections PORTS: count the connections to these ports from now on.
ports_count_connections() {
  host_run h1 nft -f - <<END
table inet counted
delete table inet counted
table inet counted {
  counter opened {}
  chain output {
    type filter hook output priority raw
    tcp dport { $1 } tcp flags syn counter name opened
  }
}
END
}

ports_print_count() { host_run h1 nft list counter inet counted opened | awk '$1 == "packets" { print $2 }'; }

# Leave out what the servers write on their own schedule: checkpoints, and the statistics of the turn's connections.
ports_print_logs() {
  host_run h1 'journalctl -q -u mariadb -u "postgresql*" -u redis-server -u ssh -u "postfix*"; cat /var/log/postgresql/* /var/log/redis/*' |
    grep -vE 'checkpoint (starting|complete)|anvil.*statistics'
}

case_ports() { # optional
  HOSTS_BASE=$(hosts_derive servers-1 'systemctl disable mariadb postgresql redis-server postfix' \
    mariadb-server postgresql redis-server postfix nftables socat) case_units
}

scenario_ports_servers() {
  local address before
  address=$(host_address h1)

  # Only the addresses at which the databases listen differ from Debian's defaults. Postfix's installer would
  # have chosen these protocols, but it ran without /proc.
  host_run h1 postconf inet_protocols=all
  units_run "sed -i 's/^bind-address.*/bind-address = 0.0.0.0/' /etc/mysql/mariadb.conf.d/50-server.cnf
    sed -i \"s/^#listen_addresses.*/listen_addresses = '*'/\" /etc/postgresql/*/main/postgresql.conf
    sed -i 's/^bind .*/bind $address/' /etc/redis/redis.conf"
  units_service mariadb 'restart: mariadb' 'port: 3306' 'health: mariadb-admin ping'
  units_service postfix 'restart: postfix' 'port: 25'
  units_service postgresql 'restart: postgresql' 'port: 5432'
  units_service redis 'restart: redis-server' 'port: 6379'
  units_service ssh 'restart: ssh' 'port: 22'
  ports_apply mariadb postfix postgresql redis ssh

  # The servers may log the turn's last connection a moment later.
  host_run h1 mariadb -e "CREATE USER app@'%' IDENTIFIED BY 'sesame'"
  sleep 3
  before=$(ports_print_logs)
  ports_count_connections '22, 25, 3306, 5432, 6379'
  sleep "${PORTS_SECONDS:-20}"

  is 0 ports_print_count
  diff <(echo "$before") <(ports_print_logs) || fail 'a server has logged something between turns'
  is 'mariadb postfix postgresql redis ssh' ports_list_instances
  is '' host_run h1 'journalctl -q -u "etcd-announce@*" | grep "failure 1 of" || true'

  is 1 host_run h1 mariadb -h "$address" -u app -psesame -Ne 'SELECT 1'
  says "$(host_run h1 pg_isready -h "$address")" 'accepting connections'
  says "$(host_run h1 "sleep 2 | socat - TCP:$address:22")" '^SSH-2'
  says "$(host_run h1 "sleep 2 | socat - TCP:$address:25")" '^220 '
  says "$(host_run h1 redis-cli -h "$address" ping 2>&1 || true)" 'protected mode'
}

# ports_service NAME PORT COMMAND: write a service whose unit stays active when the processes of COMMAND end.
ports_service() {
  units_service "$1" "restart: $1" "port: $2"
  units_unit "$1" "$1.service" '[Service]' "ExecStart=/bin/sh -c '$3 & exec sleep infinity'"
}

# No container engine runs here. Like Docker, `proxied` has a NAT rule and a proxy in another unit. Like Podman,
# `reserved` has a NAT rule and a socket in its own unit that accepts nothing.
ports_start_stand_ins() {
  local address
  address=$(host_address h1)
  command install /dev/stdin "$(host_disk h1)/srv/serve" <<'END'
#!/usr/bin/perl
use IO::Socket::INET;
my ($port, $is_idle) = @ARGV;
my $listener = $ENV{LISTEN_FDS} ? IO::Socket::INET->new_from_fd(3, 'r')
  : IO::Socket::INET->new(LocalPort => $port, Listen => 16, ReuseAddr => 1) or die;
system "echo $$ >/run/$port.pid";
sleep if $is_idle;
1 while $listener->accept;
END
  host_run h1 nft -f - <<END
table ip published {
  chain output {
    type nat hook output priority -100
    tcp dport 9003 dnat to $address:9103
    tcp dport 9004 dnat to $address:9104
  }
}
END
  host_run h1 systemd-run -q --unit proxy socat TCP-LISTEN:9003,fork "TCP:$address:9103"

  ports_service dead 9001 '/srv/serve 9001'
  ports_service hung 9002 '/srv/serve 9002'
  ports_service proxied 9003 '/srv/serve 9103'
  ports_service reserved 9004 '/srv/serve 9004 idle & /srv/serve 9104'
  units_service activated 'restart: [activated.socket, activated]' 'port: 9000'
  units_unit activated activated.socket '[Socket]' ListenStream=9000
  units_unit activated activated.service '[Service]' 'ExecStart=/srv/serve 9000'
  ports_apply activated dead hung proxied reserved
}

scenario_ports_faults() {
  ports_start_stand_ins
  ports_count_connections '9000, 9001, 9002'
  sleep 8
  is 0 ports_print_count

  # Two checks fail within 6.7 s.
  # shellcheck disable=SC2016 # The host expands it.
  host_run h1 'kill $(cat /run/9001.pid /run/9103.pid /run/9104.pid)'
  within 8 ports_has_instances 'activated hung'

  # The clients fill the queue within a second. Two checks then wait for their timeouts, and fail within 12.7 s.
  host_run h1 systemd-run -q --unit clients bash -c \
    "while sleep 0.05; do timeout 1 bash -c ': </dev/tcp/$(host_address h1)/9002' & done"
  sleep 4
  is 'activated hung' ports_list_instances
  # shellcheck disable=SC2016 # The host expands it.
  host_run h1 'kill -STOP $(cat /run/9002.pid)'
  within 15 ports_has_instances activated

  # shellcheck disable=SC2016 # The host expands it.
  host_run h1 'systemctl stop clients; kill -CONT $(cat /run/9002.pid)'
  within 10 ports_has_instances 'activated hung'
}

# A wildcard socket still listens after the host has lost its address.
scenario_ports_lost_address() {
  local address
  address=$(host_address h1)
  units_service wildcard 'restart: wildcard' 'port: 9005'
  units_unit wildcard wildcard.service '[Service]' 'ExecStart=/usr/bin/socat TCP-LISTEN:9005,fork OPEN:/dev/null'
  ports_apply wildcard

  host_run h1 ip address del "$address/24" dev eth0
  within 10 host_run h1 'journalctl -q -u etcd-announce@production.wildcard | grep "9005: cannot connect: Network is unreachable"'
  host_run h1 ip address add "$address/24" dev eth0
}
