# The switch of a cluster in use: h1 to h3 run Debian's etcd with TLS and users, and Patroni with PostgreSQL. h4 is a client,
# and later a new member.
#
# shellcheck shell=bash

# takeover_each FUNCTION: call a function for all members at once, with the member as its argument.
takeover_each() {
  # shellcheck disable=SC2034 # life_each reads it
  local LIFE_MEMBERS=(h1 h2 h3)
  life_each "$1"
}

# issue NAME SUBJECT [EXTENSION]: write a key and a certificate of the CA to the current directory.
issue() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 -subj "$2" -keyout "$1.key" -out "$1.crt" \
    -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE ${3:+-addext "$3"} 2>>openssl.log
}

# create_authority HOST...: write a CA and certificates for a client and these hosts to the current directory.
create_authority() {
  local name
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 -subj /CN=ca -keyout ca.key -out ca.crt \
    -addext keyUsage=keyCertSign 2>>openssl.log
  # With authentication, etcd's gateway refuses a common name, and Patroni uses the gateway.
  issue client /O=clients
  for name in "$@"; do issue "$name" "/O=members" "subjectAltName=IP:$(host_address "$name"),IP:127.0.0.1"; done
}

# takeover_configure HOST: give a host its certificates, and etcd the options that do not depend on the other members.
takeover_configure() {
  local disk address tls=/etc/ssl/etcd
  disk=$(host_disk "$1") address=$(host_address "$1")
  mkdir "$disk$tls"
  cp "$(host_disk h4)"/root/{ca.crt,client.*,"$1".*} "$disk$tls"
  chroot "$disk" sh -c "chown etcd: $tls/$1.key; chown postgres: $tls/client.key"
  cat >>"$disk/etc/default/etcd" <<END
ETCD_LISTEN_CLIENT_URLS="https://$address:2379,https://127.0.0.1:2379"
ETCD_ADVERTISE_CLIENT_URLS="https://$address:2379"
ETCD_LISTEN_PEER_URLS="https://$address:2380"
ETCD_CERT_FILE="$tls/$1.crt"
ETCD_KEY_FILE="$tls/$1.key"
ETCD_TRUSTED_CA_FILE="$tls/ca.crt"
ETCD_CLIENT_CERT_AUTH="true"
ETCD_PEER_CERT_FILE="$tls/$1.crt"
ETCD_PEER_KEY_FILE="$tls/$1.key"
ETCD_PEER_TRUSTED_CA_FILE="$tls/ca.crt"
ETCD_PEER_CLIENT_CERT_AUTH="true"
END
}

# takeover_boot HOST: boot a member. It has Debian's implicit name and directory.
takeover_boot() {
  local address
  address=$(host_address "$1")
  make_with_debian "$1"
  takeover_configure "$1"
  cat >>"$(host_disk "$1")/etc/default/etcd" <<END
ETCD_INITIAL_ADVERTISE_PEER_URLS="https://$address:2380"
ETCD_INITIAL_CLUSTER="h1=https://$(host_address h1):2380,h2=https://$(host_address h2):2380,h3=https://$(host_address h3):2380"
ETCD_INITIAL_CLUSTER_STATE="new"
ETCD_INITIAL_CLUSTER_TOKEN="pg"
END
  cat >"$(host_disk "$1")/etc/patroni/config.yml" <<END
scope: pg
name: $1
etcd3:
  hosts: [$(host_address h1):2379, $(host_address h2):2379, $(host_address h3):2379]
  protocol: https
  cacert: /etc/ssl/etcd/ca.crt
  cert: /etc/ssl/etcd/client.crt
  key: /etc/ssl/etcd/client.key
  username: patroni
  password: patroni-secret
restapi: {listen: "$address:8008", connect_address: "$address:8008"}
watchdog: {mode: "off"}
bootstrap:
  dcs: {loop_wait: 1}
  initdb: [no-sync]
postgresql:
  listen: $address:5432
  connect_address: $address:5432
  bin_dir: $(chroot "$(host_disk "$1")" sh -c 'echo /usr/lib/postgresql/*/bin')
  data_dir: /var/lib/postgresql/data
  authentication: {superuser: {username: postgres}, replication: {username: replicator}}
  pg_hba: [host all all $HOSTS_NET.0/24 trust, host replication all $HOSTS_NET.0/24 trust]
  parameters: {shared_buffers: 16MB}
  basebackup: {checkpoint: fast}
END
  host_boot "$1"
}

# as_root COMMANDS: run commands on h4, where `etcdctl` is upstream's, and has the options of the cluster's administrator.
as_root() {
  host_run h4 "set -e; cd /root; export PATH=/root/upstream:\$PATH ETCDCTL_ENDPOINTS=https://$(host_address h1):2379
    export ETCDCTL_CACERT=ca.crt ETCDCTL_CERT=client.crt ETCDCTL_KEY=client.key ETCDCTL_USER=root:root-secret; $1"
}

start_patroni() { host_run "$1" systemctl start patroni; }
print_roles() { host_run h4 "curl -s $(host_address "$1"):8008/cluster" | grep -oE '"(leader|replica)", "state": "(running|streaming)"' | cut -d'"' -f2 | sort | xargs; }
has_replicas() { [ "$(print_roles "$1")" = "leader replica replica" ]; }
count_writes() { grep -cx "$(host_address "$1")" "$(host_disk h4)/root/writes" || true; }
has_more_writes() { [ "$(count_writes "$1")" -gt "$2" ]; }

# await_writes HOST...: wait until each of these hosts has acknowledged further writes.
await_writes() {
  local name
  for name in "$@"; do within 60 has_more_writes "$name" "$(($(count_writes "$name") + 1))"; done
}

count_quiet_cycles() { host_run "$1" journalctl -u patroni -o cat | grep -c 'no action'; }
has_more_quiet_cycles() { [ "$(count_quiet_cycles "$1")" -gt "$2" ]; }

# check_patroni HOST: check that Patroni goes on with the new cluster, and has never demoted its server.
check_patroni() {
  within 60 has_voters "$1" 3
  within 60 has_more_quiet_cycles "$1" "$(($(count_quiet_cycles "$1") + 1))"
  within 60 has_replicas "$1"
  is "" host_run "$1" 'journalctl -u patroni -o cat | grep -v "^ " | grep -i -B 20 -m 1 demot || true'
}

# print_members: print the name and the state of each member.
print_members() { as_root 'etcdctl member list' | awk -F', ' '{ print $3 ":" $2 }' | sort | xargs; }
has_members() { [ "$(print_members)" = "$1" ]; }

case_takeover() {
  local name witness work
  make_with_debian h4
  work=$(host_disk h4)/root
  (cd "$work" && create_authority h1 h2 h3 h4)
  cp tests/system/witness.py "$work"
  host_start h4
  takeover_each takeover_boot
  host_wait h4
  host_run h4 'install -D -t /root/upstream /usr/bin/etcdctl && dpkg -P etcd-server' >/dev/null 2>&1
  within 30 as_root 'etcdctl endpoint health --cluster'
  # shellcheck disable=SC2016 # for the shell of the host
  as_root 'unset ETCDCTL_USER; etcdctl user add root:root-secret; etcdctl user grant-role root root
    for pair in app:/app/ patroni:/service/; do
      name=${pair%:*}; etcdctl user add $name:$name-secret; etcdctl role add $name; etcdctl user grant-role $name $name
      etcdctl role grant-permission $name --prefix readwrite ${pair#*:}
    done; etcdctl auth enable' >/dev/null
  takeover_each start_patroni
  within 120 has_replicas h1
  : >"$work/writes"
  host_run h4 "cd /root; exec python3 witness.py $(host_address h1) $(host_address h2) $(host_address h3)" &
  witness=$!
  await_writes h1 h2 h3
  echo "  etcd serves after $SECONDS s"

  cp "$SYSTEM_DEB" "$work/client.crt" "$(host_disk h2)/root"
  guide h2 from-etcd/dry-run >/dev/null
  guide h2 from-etcd/certificate | grep "client.crt: accepted" >/dev/null
  host_run h1 patronictl -c /etc/patroni/config.yml pause --wait pg >/dev/null
  # The first host waits, and the others go on.
  guide h2 from-etcd/install >/dev/null
  within 20 guide h2 from-etcd/status
  has_state h2 etcd activating || fail "h2 does not wait"
  for name in h1 h3; do
    within 20 host_run h2 "systemctl show -P StatusText etcd | grep -w $name"
  done
  await_writes h1 h3
  for name in h1 h3; do guide "$name" from-etcd/stop; done
  install h3
  await_writes h2 h3
  within 20 host_run h2 'systemctl show -P StatusText etcd | grep "not joined: h1 "'
  install h1
  await_writes h1 h2 h3
  takeover_each check_patroni
  host_run h1 patronictl -c /etc/patroni/config.yml resume --wait pg >/dev/null
  takeover_each check_patroni
  touch "$work/stop"
  wait "$witness" || fail "the witness has failed"
  echo "  switched after $SECONDS s"

  # A new member, as in etcd's guide to runtime reconfiguration. The host had only etcd-client.
  install h4
  is 3 host_run h4 cat /etc/etcd/default-api
  takeover_configure h4
  # Before that, it is a worker.
  host_run h4 "sed -i.member '/^ETCD_PEER_/!d' /etc/default/etcd"
  guide h4 from-etcd/worker
  within 30 host_run h4 ETCDCTL_DEFAULT_API=2 etcdctl -u root:root-secret with-lock /locks/worker -- true
  host_run h4 'systemctl stop etcd; rm -r /var/lib/etcd; mv /etc/default/etcd.member /etc/default/etcd'
  as_root "etcdctl member add h4 --peer-urls=https://$(host_address h4):2380" | grep ^ETCD_ >>"$(host_disk h4)/etc/default/etcd"
  host_run h4 timeout 60 systemctl restart etcd
  within 60 has_members "h1:started h2:started h3:started h4:started"
  within 60 has_voters h4 4
  # From here on with our etcdctl.
  as_root "rm upstream/etcdctl; etcdctl member remove \$(etcdctl member list | sed -n 's/, started, h3,.*//p')" >/dev/null
  within 60 has_members "h1:started h2:started h4:started"
  within 60 has_voters h4 3
  is h4 as_root "export ETCDCTL_ENDPOINTS=https://127.0.0.1:2379; etcdctl put /app/last h4 >/dev/null; etcdctl get /app/last --print-value-only"
}
