# The life of a cluster, with the commands of the documentation. n1 to n3 are members, each with an event hook, a template
# hook, an announced service, a candidate for a lock and the backup timer. h4 is the operator's machine.
#
# shellcheck shell=bash

LIFE_MEMBERS=(n1 n2 n3)

# life_config NAME: print the cloud-config of a member.
life_config() {
  cat <<END
#cloud-config
coreos:
  etcd:
    name: member-$1
    addr: \$private_ipv4:4001
    peer-addr: \$private_ipv4:7001
    peers: $(host_address n1):7001,$(host_address n2):7001,$(host_address n3):7001
    cluster-size: 3
    peer-heartbeat-interval: 100
    peer-election-timeout: 1000
END
  cat <<'END'
  exec-watch:
    - name: orders
      key: /orders
      recursive: true
      command: echo $ETCD_WATCH_ACTION $ETCD_WATCH_KEY >>/var/tmp/orders
    - name: step
      key: /step
      templates:
        - dest: /etc/step
          inline: "{{ get('/step', 'none') }}"
  units:
    - name: etcd.service
      command: start
    - name: etcd-backup.timer
      enable: true
      command: start
    - name: etcd-announce@ssh.service
      enable: true
      command: start
      drop-ins:
        - name: 10-announce.conf
          content: |
            [Service]
            Environment=ETCD_ANNOUNCE_VALUE=$private_ipv4:22 ETCD_ANNOUNCE_TTL=6
    - name: singleton.service
      command: start
      content: |
        [Unit]
        StartLimitIntervalSec=0
        [Service]
        ExecStart=/usr/bin/etcdctl lock /locks/singleton --ttl 10 -- flock /run/singleton sleep infinity
        Type=notify
        KillMode=mixed
        Restart=always
        RestartSec=1
END
}

# life_each FUNCTION ARGUMENT...: call a function for all members at once, with the member as its first argument.
life_each() {
  local name process processes=()
  for name in "${LIFE_MEMBERS[@]}"; do
    "$1" "$name" "${@:2}" &
    processes+=($!)
  done
  for process in "${processes[@]}"; do wait "$process"; done
}

# life_make NAME: prepare the disk of a member, to which the operator can log in.
life_make() {
  install_on_disk "$1"
  life_config "$1" | user_data "$1"
  mkdir -p "$(host_disk "$1")"/{root/.ssh,var/lib/prometheus/node-exporter}
  cp "$(host_disk h4)/root/.ssh/id_ed25519.pub" "$(host_disk "$1")/root/.ssh/authorized_keys"
}

# life_run HOST COMMANDS: run a block of the documentation.
life_run() {
  [ -n "$2" ] || fail "a block of the documentation was not found"
  host_run "$1" "set -e; cd /root; $2" >"$HOSTS_STATE/$1/output" 2>&1 ||
    fail "on $1: $2: $(cat "$HOSTS_STATE/$1/output")"
}

# life_says HOST PATTERN COMMANDS: whether the output of commands matches, whatever their exit status.
life_says() {
  local text
  text=$(host_run "$1" "$3" 2>&1) || true
  grep -qE "$2" <<<"$text" || { echo "$text" >&2; sleep 0.4; return 1; }
}

# life_cluster_id HOST: print the cluster id of a member.
life_cluster_id() {
  host_run "$1" curl -s --unix-socket /run/etcd/client.sock http://localhost/health | grep -o '"clusterId":"[0-9a-f]*"'
}

life_has_one_holder() {
  local name holders=0
  for name in "${LIFE_MEMBERS[@]}"; do
    host_run "$name" flock -n /run/singleton true || holders=$((holders + 1))
  done
  [ "$holders" = 1 ]
}

life_is_ready() {
  within 60 has_voters "$1" 3
  within 60 life_says "$1" '^2 up to date' 'etcdctl hook status'
}

# life_has_handled HOST LINE: the event hook has run for this change and all earlier ones, once each.
life_has_handled() {
  echo "$2" >>"$HOSTS_STATE/$1/orders"
  within 60 diff "$HOSTS_STATE/$1/orders" "$(host_disk "$1")/var/tmp/orders"
}

# life_is_well HOST: whether doctor sees all members, both hooks and the backup, and no problem.
life_is_well() {
  local text
  text=$(host_run "$1" etcdctl doctor) || true
  echo "$text"
  # The latency of the disk depends on the load of the machine.
  [ "$(grep -cE '^ok +(members|quorum|leader|certificates|hooks|backups) ' <<<"$text")" = 6 ] &&
    ! grep -E '^(problem|warning +metrics)' <<<"$text" | grep -v 'disk latency'
}

life_check_member() {
  is "$(life_cluster_id n1)" life_cluster_id "$1"
  life_has_handled "$1" "set /orders/$2"
  within 60 grep -qx "$2" "$(host_disk "$1")/etc/step"
  life_run "$1" "$(print_block docs/operate/backup.md "Make backups" 1)"
  within 60 life_is_well "$1"
  # A key that returns shows that the announcer still writes.
  within 60 host_run "$1" etcdctl rm "/services/ssh/$1"
  within 60 life_says "$1" "^$(host_address "$1"):22" "etcdctl get /services/ssh/$1"
  local port
  port="-C https://$(host_address "$1"):4001 --ca-file /root/tls/ca.crt"
  [ "$3" != open ] || return 0
  life_says h4 'exit 3' "etcdctl $port get /step; echo exit \$?"
  [ "$3" != tls ] || return 0
  life_says h4 ' 110: ' "etcdctl $port --cert-file /root/tls/client/etcd.cert --key-file /root/tls/client/etcd.key get /step"
}

# life_check STEP PROTECTION: check everything after a step. PROTECTION is open, tls or users.
life_check() {
  life_each life_is_ready
  life_run n2 "etcdctl set /orders/$1 1; etcdctl set /step $1"
  life_each life_check_member "$1" "$2"
  within 60 life_has_one_holder
  echo "  $1: ok after $SECONDS s"
}

# life_check_silence: without a quorum, the hooks and the backup of n1 report that they do not work.
life_check_silence() {
  within 60 life_says n1 'waiting for the cluster \(' 'systemctl show -P StatusText etcd-hooks "etcd-hook@*"'
  if host_run n1 systemctl start etcd-backup 2>/dev/null; then fail "a backup without a quorum"; fi
  life_says n1 '^3$' 'etcdctl doctor | grep -cE "^problem +(quorum|hooks|backups) "'
  is_active n1 etcd-hooks-metrics.timer
  within 10 life_says n1 '^3$' 'systemctl reset-failed etcd-hooks-metrics; systemctl start etcd-hooks-metrics
    grep -cE "^oxetcd_(hook_waiting.*|backup_failing) 1" /var/lib/prometheus/node-exporter/etcd-hooks.prom'
}

# life_check_worker: on a host that is no member, root gets in by the client configuration, and other users do not.
# As a proxy, the host then serves those who send a password.
life_check_worker() {
  print_section docs/reference/etcdctl.md "Client configuration" |
    sed -n "/^#cloud-config/,/password_file/{s/10\.0\.0\./$HOSTS_NET.1/g;p}" >"$(host_disk h4)/root/worker.yaml"
  life_run n1 'etcdctl user add web:secret; etcdctl role add web; etcdctl role grant web --path /step --read
    etcdctl user grant web --roles web'
  life_run h4 'etcd-cloudinit --from-file worker.yaml; cp -r tls/client /etc/etcd; cd /etc/etcd/client
    chmod go+rX . *; umask 077; echo secret >password'
  is restored host_run h4 etcdctl get /step
  life_says h4 ' 110: ' 'runuser -u nobody -- etcdctl get /step'
  life_run h4 "for part in ca cert key; do cp tls/client/etcd.\$part /etc/credstore/etcd.peer-\$part; done
    printf 'ETCD_PROXY=on\\nETCD_PEERS=$(host_address n1):4001\\n' >>/etc/default/etcd; systemctl start --no-block etcd"
  within 60 life_says h4 '"value":"restored"' 'curl -u web:secret 127.0.0.1:4001/v2/keys/step'
  life_says h4 '"errorCode":110' 'curl 127.0.0.1:4001/v2/keys/step'
}

case_lifecycle() {
  local name later first
  install_on_disk h4
  host_boot h4
  life_run h4 'systemctl disable --now etcd
    ssh-keygen -q -t ed25519 -N "" -f .ssh/id_ed25519; echo "StrictHostKeyChecking accept-new" >.ssh/config'
  life_each life_make
  life_each host_boot
  life_check formed open
  first=$(life_cluster_id n1)

  life_run h4 "$(print_block docs/security/tls.md "Certificates from files" 1)"
  life_check tls tls

  life_run n1 "$(print_block docs/security/access.md "Access control" 1)"
  life_check access-control users

  life_run h4 "$(print_block docs/security/tls.md "Renew certificates" 1)"
  life_check renewed users

  life_run h4 "$(print_block docs/security/tls.md "Replace the CA" 1)"
  life_check new-ca users

  later=$(DPKG_DEB_COMPRESSOR_TYPE=none build_later_version 99.0.0-1)
  for name in "${LIFE_MEMBERS[@]}"; do
    upgrade "$name" "$later"
    life_says "$name" 99.0.0 'dpkg-query -W oxetcd'
    life_is_ready "$name"
  done
  life_check upgraded users

  host_end n3
  within 60 life_says n1 '^problem +members +member-n3: ' 'etcdctl doctor'
  life_make n3
  cp "$(host_disk h4)"/root/tls/n3/* "$(host_disk n3)/etc/credstore"
  host_boot n3
  life_check replaced users

  life_each host_reboot
  life_check rebooted users
  is "$first" life_cluster_id n1

  for name in n2 n3; do host_run "$name" systemctl stop etcd; done
  within 60 has_no_leader n1
  life_check_silence
  life_run n1 "$(print_block docs/operate/troubleshooting.md "A lost quorum" 1) --yes"
  for name in n2 n3; do life_run "$name" "$(print_block docs/operate/troubleshooting.md "A lost quorum" 2) --yes"; done
  life_check recovered users

  # This order is not in the backup, so the restore takes it back.
  life_run n1 'etcdctl set /orders/late 1'
  life_each life_has_handled 'set /orders/late'
  life_each life_run "$(guide_text backup/empty)"
  life_run n1 "$(print_block docs/operate/backup.md "Restore a cluster" 1)"
  for name in n2 n3; do life_run "$name" "$(print_block docs/operate/backup.md "Restore a cluster" 2)"; done
  life_each life_has_handled 'delete /orders/late'
  life_check restored users
  life_check_worker

  life_says n1 '^problem +backups .*overdue' 'touch -d "2 days ago" /var/lib/etcd-backup/.last-success; etcdctl doctor'
}
