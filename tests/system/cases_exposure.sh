# The README on a host that also has a public address, and the log of a healthy start.
#
# shellcheck shell=bash

PUBLIC_ADDRESS=203.0.113.7

# print_status HOST ADDRESS PORT: print the status with which a host responds to itself at one of its own addresses.
print_status() { host_run "$1" curl -s -o /dev/null -w '%{http_code}' "http://$2:$3/version"; }

# print_alarms HOST: print the warnings of etcd's units, and the lines in which systemd misses a credential.
print_alarms() {
  host_run "$1" "journalctl --sync; journalctl -q -o cat -u 'etcd*' -p warning
    journalctl -q -o cat | grep 'inherited credential' || true"
}

# print_exposure HOST: print the findings of doctor about public addresses. Fails unless doctor exits with 0.
print_exposure() { host_run "$1" etcdctl doctor | sed -n 's/^warning  *public address  *//p'; }

# has_warned HOST TEXT: whether the running etcd has logged a warning with this text.
has_warned() {
  host_run "$1" "journalctl -o cat -p warning _PID=\$(systemctl show -P MainPID etcd) | grep -F '$2'"
}

# The cloud-config of the README opens no port to other hosts, and one-machine.yaml opens them to the private network only.
case_quick_start() {
  local port
  boot_new h1
  host_run h1 ip address add "$PUBLIC_ADDRESS/32" dev eth0
  rm -r "$(host_disk h1)/etc/credstore"
  install h1
  within 20 is_active h1 etcd
  guide h1 readme/user-data
  guide h1 readme/configure >/dev/null
  for port in 4001 7001; do
    host_run h1 "! curl -s -m 5 http://$(host_address h1):$port/version" || fail "port $port is open"
  done
  host_run h1 'systemctl stop etcd; rm -rf /var/lib/etcd/* /etc/credstore/etcd.*; cat >/root/user-data.yaml' <cloud-config/one-machine.yaml
  guide h1 readme/configure >/dev/null
  host_run h1 systemctl start etcd-discovery
  guide h1 one-host/hook
  guide h1 one-host/start-hooks >/dev/null
  within 20 guide h1 one-host/rendered
  is "" print_alarms h1

  host_run h1 etcdctl set /message hello >/dev/null
  is hello host_run h1 etcdctl -C "$(host_address h1):4001" get /message
  is hello host_run h1 runuser -u nobody etcdctl get /message

  for port in 4001 7001; do
    is 200 print_status h1 "$(host_address h1)" "$port"
    is 403 print_status h1 "$PUBLIC_ADDRESS" "$port"
  done
  is "" print_exposure h1
}

# With wildcard bind addresses, the start and doctor name each open port until access control protects it.
scenario_quick_start_public() {
  local own port
  own=$(host_address h1)
  host_run h1 "printf '%s\n' ETCD_V3_ADDR=$own:2379 ETCD_METRICS_ADDR=0.0.0.0:2381 ETCD_BIND_ADDR=0.0.0.0 \
    ETCD_PEER_BIND_ADDR=0.0.0.0 >>/etc/default/etcd; systemctl restart etcd"
  for port in 2379 2381 4001 7001; do within 20 has_warned h1 "$PUBLIC_ADDRESS:$port"; done
  for port in 2379 4001 7001; do is 200 print_status h1 "$PUBLIC_ADDRESS" "$port"; done
  # The hook has to reconnect after the restart.
  within 20 host_run h1 etcdctl doctor
  is "h1: ports are open to anyone at a public address: client, peer, metrics" print_exposure h1

  host_run h1 "systemd-run --quiet --unit worker -p Type=notify etcd -name w1 -proxy on -peers $own:7001 -addr $own:4002 \
    -bind-addr 0.0.0.0 -data-dir /srv/worker -unix-socket /run/etcd/worker.sock"
  within 20 host_run h1 "journalctl -u worker -p warning | grep -F $PUBLIC_ADDRESS:4002"
  host_run h1 "etcdctl -C unix:///run/etcd/worker.sock doctor | grep 'this host: ports are open.*: client$'" >/dev/null

  host_run h1 'etcdctl user add root --no-password; etcdctl auth enable' >/dev/null
  is "h1: ports are open to anyone at a public address: metrics" print_exposure h1
}

# Three hosts that boot together form a cluster without a warning.
scenario_quick_start_forming() { # optional
  local name peers=
  for name in h2 h3 h4; do peers+=${peers:+, }$(host_address "$name"):7001; done
  for name in h2 h3 h4; do
    install_on_disk "$name"
    sed "s/^\( *\)name: .hostname/&\n\1cluster-size: 3\n\1peers: [$peers]/" cloud-config/one-machine.yaml | user_data "$name"
  done

  for name in h2 h3 h4; do host_start "$name"; done
  for name in h2 h3 h4; do within 90 has_voters "$name" 3; done
  for name in h2 h3 h4; do is "" print_alarms "$name"; done
}
