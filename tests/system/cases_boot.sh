# The case `boot` of tests/system/run: three hosts with cloud-init boot from the manual's first example, and one of them
# gets its address late. The scenarios give the other examples to the same hosts, and check their effects.
#
#   BOOT_DELAY=5    the seconds for which the late host has no address after its boot
#
# shellcheck shell=bash

# boot_address add|del HOST: give a host its address, or take it away.
boot_address() { ip -n "$HOSTS_BRIDGE-$2" address "$1" "$(host_address "$2")/24" dev eth0; }

boot_has_motd() { [ "$(host_run "$1" cat /etc/motd)" = "$2" ]; }

# boot_check_schema HOST: check the document on stdin with cloud-init.
boot_check_schema() { host_run "$1" 'cat >/root/checked.yaml; cloud-init schema --config-file /root/checked.yaml >/dev/null'; }

# boot_check_waiting HOST: check that its boot ends, and that etcd waits with a reason.
boot_check_waiting() {
  local unit
  within 180 is_active "$1" cloud-final
  is_active "$1" multi-user.target
  for unit in etcd-cloudinit etcd; do
    says "$(host_run "$1" "systemctl status --full $unit || true")" 'waiting for [$]private_ipv4'
  done
  has_state "$1" etcd inactive
}

# boot_check_cluster VALUE: check that all hosts serve, and that their hooks follow a key.
boot_check_cluster() {
  local name
  for name in h1 h2 h3; do within 180 has_voters "$name" 3; done
  within 30 host_run h2 etcdctl set /message "$1"

  for name in h1 h2 h3; do
    within 60 boot_has_motd "$name" "$1"
    is "$1" host_run "$name" etcdctl get /message
    is "" host_run "$name" "systemctl list-units --failed --no-legend 'etcd*'"
  done
}

case_boot() {
  local name order secret document
  HOSTS_BASE=$(hosts_cloud_base)
  export HOSTS_BASE
  for name in h1 h2 h3; do install_on_disk "$name"; done
  secret=$(chroot "$(host_disk h1)" etcdctl secret new)
  document=$(sed "s/10\.0\.0\./$HOSTS_NET.1/g; s/@SECRET@/$secret/" cloud-config/three-members.yaml)

  mapfile -t order < <(shuf -e h1 h2 h3)
  echo "  order: ${order[*]}; late: ${order[1]}"
  boot_address del "${order[1]}"
  for name in "${order[@]}"; do
    rm "$(host_disk "$name")/etc/credstore/etcd.peer-secret"
    seed "$name" <<<"$document"
    host_start "$name"
    within 180 is_active "$name" basic.target
  done

  boot_check_waiting "${order[1]}"
  sleep "${BOOT_DELAY:-5}"
  host_run "${order[1]}" test ! -e /var/lib/etcd/member
  boot_address add "${order[1]}"
  for name in h1 h2 h3; do within 180 has_voters "$name" 3; done
  guide h1 three-hosts/hooks
  within 60 guide h1 three-hosts/apply >/dev/null
  boot_check_cluster hello

  ! get h1 /message || fail "a client without a certificate was served"
  boot_check_schema h1 <<<"$document"
  for name in h1 h2 h3; do
    document=$(host_run "$name" cloud-init status --wait --long) || fail "$document"
    is "" host_run "$name" 'journalctl -b -o cat | grep -ihE "ordering cycle|invalid cloud-config" - /var/log/cloud-init.log || true'
  done

  # A host that has its address still applies the document before the boot ends.
  [ "$(print_property "${order[0]}" etcd-cloudinit ActiveEnterTimestampMonotonic)" -le \
    "$(print_property "${order[0]}" multi-user.target ActiveEnterTimestampMonotonic)" ] || fail "the boot did not wait"
}

# After a power failure, a client of the socket does not start etcd before the address is back.
scenario_boot_socket() {
  host_run h3 systemctl enable --quiet etcd.socket
  host_crash h3
  boot_address del h3
  host_start h3
  within 180 is_active h3 etcd.socket
  is 28 host_run h3 'curl -s -m 3 http://127.0.0.1:4001/version; echo $?'
  boot_check_waiting h3

  boot_address add h3
  boot_check_cluster again
  host_run h3 systemctl disable --now --quiet etcd.socket
}

# A hook with `restart` works under TLS and access control while a member is down, and that member catches up.
scenario_boot_broken_member() {
  local name
  for name in h1 h2 h3; do
    host_run "$name" 'printf "%s\n" [Service] "ExecStartPre=cp /etc/cache.conf /run/cache.loaded" "ExecStart=sleep infinity" \
        [Install] WantedBy=multi-user.target >/etc/systemd/system/cache.service
      touch /etc/cache.conf; systemctl enable --now --quiet cache; etcdctl set /cache/size 0 >/dev/null
      echo "{key: /cache, restart: cache, files: [{dest: /etc/cache.conf, copy: /cache/size}]}" >/etc/etcd/hooks.d/cache.yaml'
    within 60 host_run "$name" grep -x 0 /run/cache.loaded
  done
  # A turn does not expire, so a host that crashed in its turn would hold up the others.
  host_run h1 etcdctl rollout wait /cache --timeout 120s >/dev/null

  host_crash h3
  within 60 host_run h1 'seq 20 | xargs -n 1 etcdctl set /cache/size'
  for name in h1 h2; do within 60 host_run "$name" 'grep -x 20 /run/cache.loaded && systemctl is-active cache'; done

  host_start h3
  within 180 host_run h3 'grep -x 20 /run/cache.loaded && systemctl is-active cache'
}

# boot_reset: stop etcd on all hosts, and remove its data and its configuration.
boot_reset() {
  local name
  for name in h1 h2 h3; do
    host_run "$name" 'systemctl stop etcd-hooks etcd etcd-cloudinit
      rm -rf /var/lib/etcd/* /var/lib/etcd-hooks/* /etc/credstore/etcd.* /etc/etcd/hooks.d/* /var/lib/cloud/instance \
        /run/etcd-cloudinit /run/systemd/system/etcd*.service.d
      : >/etc/default/etcd; systemctl daemon-reload'
  done
}

# boot_join DOCUMENT HOST...: form a cluster of these hosts, and check that a key reaches all of them.
boot_join() {
  local name
  boot_reset
  for name in "${@:2}"; do
    host_run "$name" 'etcd-cloudinit --join - 2>/root/said || { cat /root/said; false; }' <<<"$1"
  done

  for name in "${@:2}"; do within 90 has_voters "$name" $(($# - 1)); done
  within 30 host_run h1 etcdctl set /message joined
  for name in "${@:2}"; do within 10 host_run "$name" 'etcdctl get /message | grep -x joined'; done
}

scenario_boot_readme() {
  local settings='{"activeSize":9,"removeDelay":1800,"syncInterval":5}'
  guide h1 readme/user-data
  boot_join "$(host_run h1 cat /root/user-data.yaml)" h1
  is "$settings" host_run h1 curl -sL http://127.0.0.1:7001/v2/admin/config -XPUT -d "$settings"
}

scenario_boot_hooks() {
  host_run h1 systemctl start haproxy
  boot_join "$(cat cloud-config/hooks.yaml)" h1
  within 30 is_active h1 etcd-hooks
  host_run h1 'etcdctl set /services/web/a 127.0.0.1:4001 && etcdctl set /config/shop/color red' >/dev/null
  within 60 print_page h1 80
  within 30 host_run h1 'journalctl -t config-audit _UID=65534 -o cat | grep -x "set /config/shop/color"'
}

# boot_add_token SIZE: print the document on stdin with a new discovery URL.
boot_add_token() {
  sed "s,discovery: .*,discovery: $(host_run h1 curl -sf "http://$(host_address h1):8087/new?size=$1" </dev/null),"
}

scenario_boot_examples() {
  local file document
  for file in one-machine beside-cloud-init three-by-discovery tls hooks; do boot_check_schema h1 <"cloud-config/$file.yaml"; done
  host_run h1 "echo ETCD_DISCOVERY_ADDR=$(host_address h1):8087 >/etc/default/etcd-discovery; systemctl start etcd-discovery"

  boot_join "$(cat cloud-config/one-machine.yaml)" h1
  boot_join "$(boot_add_token 3 <cloud-config/three-by-discovery.yaml)" h1 h2 h3
  boot_join "$(sed s/etcd-a/h1/ cloud-config/beside-cloud-init.yaml | boot_add_token 1)" h1

  host_run h1 "rm -rf /root/tls; etcdctl tls init /root/tls --hosts h1=$(host_address h1)" >/dev/null
  document=$(sed /-----/d cloud-config/tls.yaml | boot_add_token 1)
  for file in ca:AUTHORITY cert:MEMBER key:ITS.KEY; do
    document=$(sed -e "/${file#*:}/{r "<(sed 's/^/      /' "$(host_disk h1)/root/tls/h1/etcd.${file%:*}") -e 'd}' <<<"$document")
  done
  boot_join "$document" h1
  host_run h1 "cd /root/tls/client; curl -sf --cacert etcd.ca --cert etcd.cert --key etcd.key \
    https://$(host_address h1):4001/v2/keys/message | grep -q joined"
  ! host_run h1 curl -skf "https://$(host_address h1):4001/v2/keys/message" || fail "a client without a certificate was served"
}

# A document for etcd 2 enables its unit, and keeps its API beside a drop-in.
scenario_boot_old_document() {
  boot_join "#cloud-config
coreos:
  etcd2:
    name: h1
    advertise-client-urls: http://\$private_ipv4:4001
    initial-advertise-peer-urls: http://\$private_ipv4:2380
  units:
    - name: etcd2.service
      enable: true
      runtime: true
      command: start
      drop-ins:
        - name: 30-cluster.conf
          content: |
            [Service]
            Environment=ETCD_INITIAL_CLUSTER=h1=http://\$private_ipv4:2380" h1
  has_value h1 /message joined
}

# A member that takes its address from the static list waits for that address too.
scenario_boot_listed_address() {
  local name
  boot_reset
  boot_address del h1
  for name in h1 h2; do
    printf '%s\n' "ETCD_PEERS=$(host_address h1):7001,$(host_address h2):7001" ETCD_CLUSTER_SIZE=2 |
      host_run "$name" 'cat >/etc/default/etcd; systemctl start --no-block etcd'
  done

  within 30 host_run h1 'journalctl -u etcd -o cat | grep "none of the addresses in -peers"'
  boot_address add h1
  within 60 has_voters h1 2
  within 30 put h1 /message listed
}

# etcd 3's list has this member under a name that does not resolve at first.
scenario_boot_late_name() {
  local url
  url=http://$(host_address h1):2380
  boot_reset
  printf '%s\n' ETCD_NAME=h1 ETCD_INITIAL_CLUSTER=h1=http://late.test:2380 "ETCD_LISTEN_PEER_URLS=$url" \
    "ETCD_INITIAL_ADVERTISE_PEER_URLS=$url" | host_run h1 'cat >/etc/default/etcd; systemctl start --no-block etcd'

  within 60 host_run h1 'journalctl -u etcd -o cat | grep "ETCD_INITIAL_CLUSTER.*late.test"'
  host_run h1 "echo $(host_address h1) late.test >>/etc/hosts"
  within 60 host_run h1 etcdctl v3 put /message resolved
}

# The disk of the hooks is full at first, and then the mount of the data fails for a while.
scenario_boot_disks() {
  boot_reset
  print_hook_config 'name: h1' | user_data h1
  host_run h1 'set -e; mount -t tmpfs -o size=64k,mode=755 none /etc/etcd/hooks.d; fallocate -l 64k /etc/etcd/hooks.d/.full
    printf "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=test -e /run/attached\n[Unit]\nDefaultDependencies=no\n" \
      >/run/systemd/system/disk.service
    mkdir -p /volume; echo "/volume /var/lib/etcd none bind,nofail,x-systemd.requires=disk.service 0 0" >/etc/fstab
    systemctl daemon-reload; systemctl start --no-block etcd'
  within 30 host_run h1 'systemctl show -P StatusText etcd-cloudinit | grep "waiting for disk space"'

  host_run h1 rm /etc/etcd/hooks.d/.full
  within 30 host_run h1 'journalctl -u etcd -o cat | grep "var-lib-etcd.mount, which has not started"'
  host_run h1 'test ! -e /var/lib/etcd/member && touch /run/attached'
  within 60 is_active h1 etcd
  host_run h1 test -e /volume/member
  check_hook_runs h1
}
