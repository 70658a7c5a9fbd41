# The cases of tests/system/run. A case fails with its first command that fails.
#
# shellcheck shell=bash

# fail MESSAGE: print a message and end the case.
fail() { echo "  $*" >&2; exit 1; }

# within SECONDS COMMAND...: repeat a command until it succeeds. A long wait polls less often, since each try starts processes.
within() {
  local end=$((SECONDS + $1)) slow_from=$((SECONDS + 2))
  shift
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $end ] || { "$@" || true; fail "timeout: $*"; }
    sleep "0.$((SECONDS < slow_from ? 1 : 4))"
  done
}

# is EXPECTED COMMAND...: check the output of a command.
is() {
  local expected=$1 found
  shift
  found=$("$@") || fail "failed: $*"
  [ "$found" = "$expected" ] || fail "$*: $found, expected $expected"
}

# boot_new HOST: boot a new host without the package.
boot_new() { host_make "$1" && host_boot "$1"; }

# install HOST [FILE]: install the package with apt on a running host.
install() {
  cp "${2:-$SYSTEM_DEB}" "$(host_disk "$1")/root/oxetcd.deb"
  host_run "$1" DEBIAN_FRONTEND=noninteractive apt-get install -y -q /root/oxetcd.deb >"$HOSTS_STATE/$1/apt" 2>&1 ||
    { cat "$HOSTS_STATE/$1/apt" >&2; fail "the package was not installed on $1"; }
}

# install_on_disk HOST: install the package on a new disk that is not booted. A run does that once for each image and
# package; further disks are copies.
install_on_disk() {
  local saved
  saved=$SYSTEM_DISKS/$({ echo "${HOSTS_BASE-}"; cat "$SYSTEM_DEB"; } | cksum | tr ' ' -)
  if [ -e "$saved" ]; then
    host_make "$1" "$saved"
    return
  fi
  host_make "$1"
  cp "$SYSTEM_DEB" "$(host_disk "$1")/root/oxetcd.deb"
  chroot "$(host_disk "$1")" dpkg -i /root/oxetcd.deb >"$HOSTS_STATE/$1/apt" 2>&1 ||
    { cat "$HOSTS_STATE/$1/apt" >&2; fail "the package was not installed on $1"; }
  host_save "$1" "$saved"
}

# user_data HOST: store the cloud-config on stdin where cloud-init stores it.
user_data() {
  mkdir -p "$(host_disk "$1")/var/lib/cloud/instance"
  cat >"$(host_disk "$1")/var/lib/cloud/instance/user-data.txt"
}

# install_debian HOST PACKAGE...: install Debian packages on a disk that is not booted.
install_debian() {
  local disk
  disk=$(host_disk "$1")
  chroot "$disk" sh -c 'apt-get update -q && apt-get install -y -q --no-install-recommends "$@"' - "${@:2}" \
    >"$HOSTS_STATE/$1/apt" 2>&1 || { cat "$HOSTS_STATE/$1/apt" >&2; fail "not installed on $1: ${*:2}"; }
}

# print_discovery_config URL NAME: print a cloud-config with that discovery URL.
print_discovery_config() {
  cat <<END
#cloud-config
coreos:
  etcd:
    name: $2
    discovery: $1
    addr: \$private_ipv4:4001
    peer-addr: \$private_ipv4:7001
  exec-watch:
    - name: seen
      key: /seen
      recursive: true
      command: ["/bin/sh", "-c", "echo \$ETCD_WATCH_KEY \$ETCD_WATCH_MODIFIED_INDEX >>/var/tmp/seen"]
  units:
    - name: etcd.service
      command: start
END
}

# print_peers_config NUMBER: print /etc/default/etcd of h1, h2 or h3.
print_peers_config() {
  local own peers=
  own=$(host_address "h$1")
  [ "$1" = 1 ] || peers="ETCD_PEERS=$(host_address h1):7001"
  printf 'ETCD_NAME=h%s\nETCD_ADDR=%s:4001\nETCD_PEER_ADDR=%s:7001\n%s\n' "$1" "$own" "$own" "$peers"
}

get() { host_run "$1" curl -sfL -m 2 "http://$(host_address "$1"):4001/v2/keys$2"; }
put() { host_run "$1" curl -sfL -o /dev/null -m 2 -X PUT "http://$(host_address "$1"):4001/v2/keys$2" -d "value=$3"; }
has_value() { get "$1" "$2" | grep -q "\"value\":\"$3\""; }
# has_voters HOST COUNT: whether the cluster of a host has COUNT voters.
has_voters() { host_run "$1" systemctl show -P StatusText etcd | grep -qE "(leader of|one of) $2,"; }
# print_names HOST: print the names of the members in order.
print_names() { get "$1" '/_etcd/machines?sorted=true' | grep -o '"/_etcd/machines/[^"]*"' | tr -d '"' | sed 's,.*/,,' | xargs; }
is_active() { [ "$(host_run "$1" systemctl is-active "$2")" = active ]; }

case_package() {
  local block
  boot_new h1
  cp "$SYSTEM_DEB" "$(host_disk h1)/root/oxetcd_new.deb"
  guide h1 one-host/install >/dev/null
  within 20 is_active h1 etcd
  within 10 guide h1 one-host/status
  # The allocator turns off huge pages, although the sandbox filters system calls.
  host_run h1 'grep -q "^THP_enabled:.0" /proc/$(systemctl show -P MainPID etcd)/status' || fail "etcd may use huge pages"
  for block in one-host/keys one-host/ttl one-host/v3 one-host/hook one-host/start-hooks one-host/doctor one-host/logs; do
    guide h1 "$block" >/dev/null
  done
  within 20 guide h1 one-host/rendered
  # A cloud-config below must start the hooks by itself.
  host_run h1 'systemctl disable --now --quiet etcd-hooks && rm /etc/etcd/hooks.d/motd.yaml'
  host_run h1 test -f /usr/share/doc/oxetcd/docs/start/one-host.md
  is etcd host_run h1 stat -c %U /var/lib/etcd
  host_run h1 'curl -s http://127.0.0.1:4001/v2/keys/_etcd/machines | grep -q "\"/_etcd/machines/$(cat /proc/sys/kernel/hostname)\""'

  # The state that systemd shows.
  within 10 host_run h1 'systemctl show -P StatusText etcd | grep -q "^leader of 1, index "'
  host_run h1 'systemctl show etcd -p Type,NotifyAccess,WatchdogUSec | grep -q WatchdogUSec=30s'
  # The journal has levels and fields.
  host_run h1 'journalctl -u etcd -o json | grep "serving clients" | grep -q "\"PRIORITY\":\"6\""'
  host_run h1 'journalctl -u etcd ETCD_TERM=2 -o cat | grep -q "became leader"'
  is "" host_run h1 journalctl -u etcd -p warning -o cat --quiet
  # A template is verified as the instance "i", or "test_instance" on Debian 13, and an announcer needs the service that it announces.
  printf '[Service]\nExecStart=/bin/true\n' | host_run h1 'tee /run/systemd/system/i.service >/run/systemd/system/test_instance.service'
  is "" host_run h1 'systemd-analyze verify --man=no /usr/lib/systemd/system/etcd*[!d] 2>&1'
  host_run h1 'systemd-analyze security etcd.service' | awk '/Overall exposure/ { exit !($(NF-2) < 2.0) }'

  # A reload reads the options.
  guide h1 one-host/option >/dev/null
  within 5 host_run h1 'journalctl -u etcd -o cat | grep -q "configuration reloaded"'
  guide h1 one-host/restart
  # It stops in time and has its data after a reboot.
  local begun
  begun=$(date +%s%N)
  host_run h1 systemctl stop etcd
  [ $(($(date +%s%N) - begun)) -lt 2000000000 ] || fail "it took too long to stop"
  host_reboot h1
  within 20 is_active h1 etcd
  is hello host_run h1 etcdctl get /message

  check_v3_default h1
  check_v3_cloud_config h1
}

# apply HOST: give the document on stdin to a running host as cloud-init does, and configure etcd by it. The data of the
# document before is removed. Prints the exit status of etcd-cloudinit.
apply() {
  user_data "$1"
  host_run "$1" 'systemctl stop etcd; rm -rf /var/lib/etcd/* /media/ephemeral/etcd /run/systemd/system/*.service.d /run/etcd-cloudinit
    systemctl daemon-reload; systemctl reset-failed; systemctl restart etcd-cloudinit; systemctl start etcd
    systemctl show -P ExecMainStatus etcd-cloudinit' 2>/dev/null | tail -1
}

# Documents as people have them end in a running member, or in a reason that systemctl status names.
case_documents() {
  local reason
  boot_new h1
  install h1
  within 20 is_active h1 etcd

  # Units that this host does not have.
  is 3 apply h1 <<<$'#cloud-config\ncoreos:\n  etcd: {name: a}\n  units:\n    - {name: etcd.service, command: start}\n    - {name: fleet.service, command: start}'
  within 20 is_active h1 etcd
  host_run h1 'journalctl -u etcd-cloudinit -o cat | grep -q "warning: this host has no unit fleet.service"'

  # etcd 2, by the alias of its unit.
  is 0 apply h1 <<<$'#cloud-config\ncoreos:\n  etcd2: {name: b, advertise-client-urls: "http://127.0.0.1:2379,http://127.0.0.1:4001"}\n  units: [{name: etcd2.service, command: start}]'
  within 20 is_active h1 etcd2
  is b host_run h1 'curl -s http://127.0.0.1:7001/name'

  # A data directory elsewhere.
  is 0 apply h1 <<<$'#cloud-config\ncoreos: {etcd: {name: c, data_dir: "/srv/my data/etcd"}}'
  within 20 is_active h1 etcd
  is etcd host_run h1 'stat -c %U "/srv/my data/etcd/wal"'

  # Misspelled: nothing is founded.
  is 1 apply h1 <<<$'#cloud-config\ncoreos: {etcd: {name: d, discovry: "http://10.0.0.1/t"}}'
  is inactive host_run h1 'systemctl is-active etcd || true'

  # A placeholder: the status is the reason.
  is 0 apply h1 <<<$'#cloud-config\ncoreos: {etcd: {name: e, discovery: "https://discovery.etcd.io/<token>"}}'
  is failed host_run h1 'systemctl is-active etcd || true'
  reason=$(host_run h1 'systemctl show -P StatusText etcd')
  [[ $reason = *"discovery.etcd.io is gone"* ]] || fail "the status is $reason"

  # Fedora's file, a misspelled variable, and an address of another host.
  # The member would refuse its default directory while the earlier one has its keys.
  host_run h1 'rm -rf "/srv/my data" /run/systemd/system/etcd.service.d /run/etcd-cloudinit; systemctl daemon-reload
    echo "ETCD_NAME=f" >/etc/etcd/etcd.conf; echo "ETCD_ADRESS=x" >>/etc/default/etcd; systemctl start etcd' && fail "it started"
  is 78 host_run h1 systemctl show -P ExecMainStatus etcd
  host_run h1 'sed -i s/ETCD_ADRESS=x/ETCD_BIND_ADDR=192.0.2.1/ /etc/default/etcd; systemctl reset-failed; timeout 3 systemctl start etcd' && fail "it started"
  host_run h1 'systemctl stop etcd; journalctl -u etcd -o cat | grep -q "this host does not have that address"'
  host_run h1 'sed -i /BIND_ADDR/d /etc/default/etcd; systemctl start etcd'
  is f host_run h1 'curl -s http://127.0.0.1:7001/name'

  # A reload with an option that is not valid fails.
  host_run h1 'echo ETCD_SNAPSHOT_COUNT=many >>/etc/default/etcd; systemctl reload etcd' && fail "it was reloaded"
  is active host_run h1 systemctl is-active etcd
}

# The documents of tests/cloud_config/documents, all sections: each ends in a healthy member, or in a reason that names the
# line or the option.
case_written_documents() {
  local file options status want
  # The cluster of the document for a worker.
  install_on_disk h2
  print_peers_config 2 | sed /ETCD_PEERS/d >"$(host_disk h2)/etc/default/etcd"
  host_start h2
  boot_new h1
  install h1
  host_run h1 'systemctl start etcd-discovery; mkdir -p /etc/systemd/system/etcd-cloudinit.service.d'
  echo "COREOS_PUBLIC_IPV4=$(host_address h1)" >>"$(host_disk h1)/etc/environment"
  for file in tests/cloud_config/documents/*.yaml; do
    options=$(sed -n 's/^#> options //p' "$file")
    printf '[Service]\nExecStart=\nExecStart=/usr/bin/etcd-cloudinit --from-cloud-init --detect-addresses %s\n' "$options" \
      >"$(host_disk h1)/etc/systemd/system/etcd-cloudinit.service.d/all.conf"
    # The other members of the document do not exist, and neither does its disk, without which etcd does not start.
    status=$(sed "s,https://discovery.example.test/[0-9a-f]*,$(host_run h1 curl -sf http://127.0.0.1:8087/new),
      s,initial-cluster: a=.*,initial-cluster: h2=http://$(host_address h2):7001,
      s,What=/dev/xvdb,What=tmpfs,; s,Type=ext4,Type=tmpfs,
      s,peers: \\[.*\\],peers: [$(host_address h2):7001],
      s,worker1=http://10.0.0.11:2380\\,,,; s,\\,worker3=.*,,; s,peers: 10.0.0.2.*,peers: \"\",; s,10.0.0.1:,$(host_address h1):," "$file" | apply h1)
    want=active
    case $(sed -n 's/^#> \(apply\|validate\) 1/\1/p' "$file" | head -1) in
      apply)
        want=inactive
        host_run h1 "journalctl -u etcd-cloudinit -o cat | grep -qE ':$(sed -n 's/^#> \([0-9]*\): error.*/\1/p' "$file" | head -1): error'" ||
          fail "$file: no line in the journal"
        ;;
      validate) want=failed ;;
    esac
    # Its certificates are words.
    [[ $file != */tls-by-files.yaml ]] || want=failed
    [ "$want" != active ] || within 10 is_active h1 etcd
    [ "$(host_run h1 'systemctl is-active etcd || true')" = "$want" ] || fail "$file: not $want (etcd-cloudinit: $status)"
    case $want in
      active) host_run h1 etcdctl -C unix:///run/etcd/client.sock set /healthy yes >/dev/null || fail "$file: not healthy" ;;
      failed) host_run h1 systemctl show -P StatusText etcd | grep -q . || fail "$file: no reason in the status" ;;
    esac
  done
}

# reads_with_tls HOST: run the command with which docs/security/tls.md reads keys over TLS, and check its output.
reads_with_tls() {
  host_run "$1" "cd /root; $(print_block docs/security/tls.md "Certificates from files" 2)" | grep -qx /seen
}

# has_no_leader HOST: whether the member of a host has lost the quorum.
has_no_leader() { host_run "$1" systemctl show -P StatusText etcd | grep -q '^no leader'; }

# Certificates, their renewal and a lost quorum, as the documentation has them. h4 is not a member.
case_credentials() {
  local number
  form_cluster
  host_run h4 'ssh-keygen -q -t ed25519 -N "" -f /root/.ssh/id_ed25519 && echo "StrictHostKeyChecking accept-new" >/root/.ssh/config'
  for number in 1 2 3; do
    mkdir -p -m 0700 "$(host_disk "h$number")/root/.ssh"
    cp "$(host_disk h4)/root/.ssh/id_ed25519.pub" "$(host_disk "h$number")/root/.ssh/authorized_keys"
  done
  host_run h4 "set -e; cd /root; $(print_block docs/security/tls.md "Certificates from files" 1)"
  within 20 reads_with_tls h4
  host_run h4 "curl -sk https://$(host_address h1):4001/version" && fail "a client without a certificate was served"
  host_run h4 "set -e; cd /root; $(print_block docs/security/tls.md "Renew certificates" 1)"
  within 20 reads_with_tls h4
  for number in 1 2 3; do within 20 has_voters "h$number" 3; done

  # h2 and h3 are lost.
  for number in 2 3; do host_run "h$number" systemctl stop etcd; done
  # Recovered by root, the data still belongs to etcd.
  host_run h3 'timeout 3 etcd -data-dir /var/lib/etcd -name h3 -force-new-cluster' || true
  is "" host_run h3 'find /var/lib/etcd ! -user etcd'
  within 20 has_no_leader h1
  # The command asks before each of its two steps.
  printf 'y\ny\n' | host_run h1 script -qec "$(print_block docs/operate/troubleshooting.md "A lost quorum" 1)" /dev/null
  within 20 has_voters h1 1
  printf 'y\ny\n' | host_run h2 script -qec "$(print_block docs/operate/troubleshooting.md "A lost quorum" 2)" /dev/null
  host_run h3 "$(print_block docs/operate/troubleshooting.md "A lost quorum" 2) --yes"
  for number in 1 2 3; do
    within 20 has_voters "h$number" 3
    host_run "h$number" 'test ! -e /run/systemd/system/etcd.service.d/99-recover.conf'
  done
  reads_with_tls h4
}

# print_page HOST PORT: print the version page of a member that a proxy on a host forwards to.
print_page() { host_run "$1" curl -sf -m 2 "http://127.0.0.1:$2/version"; }
# print_servers HOST FILE: print the servers in the configuration of a proxy, by the last number of their addresses.
print_servers() { host_run "$1" "sed -n 's/^ *server .*$HOSTS_NET\\.\\([0-9]*\\):4001.*/\\1/p' $2 | sort | xargs"; }
# proxies_have HOST SERVERS: whether nginx and haproxy have these servers, and forward to them.
proxies_have() {
  [ "$(print_servers "$1" /etc/nginx/conf.d/app.conf)" = "$2" ] &&
    [ "$(print_servers "$1" /etc/haproxy/haproxy.cfg)" = "$2" ] &&
    [ "$(print_page "$1" 8080)" = "etcd 0.4.6" ] && [ "$(print_page "$1" 8081)" = "etcd 0.4.6" ]
}

# Three hosts with the same /etc/default/etcd form one cluster. On one of them, hooks keep nginx and haproxy in line with the
# keys: also while its member is stopped, and after a reboot during which the keys have changed.
case_same_peers() {
  local image number peers hooks boots=()
  peers=$(for number in 1 2 3; do echo "$(host_address "h$number"):7001"; done | paste -sd,)
  # The reload of haproxy needs the program kill.
  image=$(hosts_derive balancers-1 'rm -rf /var/lib/apt/lists/*' nginx-light haproxy procps)
  HOSTS_BASE=$image install_on_disk h1
  for number in 2 3; do install_on_disk "h$number"; done
  for number in 1 2 3; do
    printf 'ETCD_PEERS=%s\nETCD_CLUSTER_SIZE=3\n' "$peers" >"$(host_disk "h$number")/root/etcd"
    # On h3 the package starts etcd before it is configured.
    [ "$number" = 3 ] || mv "$(host_disk "h$number")/root/etcd" "$(host_disk "h$number")/etc/default/etcd"
  done
  hooks=$(host_disk h1)/etc/etcd/hooks.d
  mkdir -p "$hooks"
  cat >"$hooks/nginx.yaml" <<'END'
key: /services
templates:
  - dest: /etc/nginx/conf.d/app.conf
    inline: |
      upstream app {
        {%- for service in ls('/services/web') if service.value is address %}
        server {{ service.value }};
        {%- else %}
        server 127.0.0.1:1 down;
        {%- endfor %}
      }
      server { listen 8080; location / { proxy_pass http://app; } }
command: [systemctl, reload-or-restart, nginx]
END
  cat >"$hooks/haproxy.yaml" <<'END'
key: /services
templates:
  - dest: /etc/haproxy/haproxy.cfg
    check: [haproxy, -c, -f, "{{path}}"]
    inline: |
      defaults
        mode http
        timeout connect 1s
        timeout client 5s
        timeout server 5s
      listen app
        bind :8081
        {%- for service in ls('/services/web') if service.name is name and service.value is address %}
        server {{ service.name }} {{ service.value }}
        {%- endfor %}
command: [systemctl, reload-or-restart, haproxy]
END
  # So that the hooks start while the member on their host is stopped.
  for number in etcd-hook@ etcd-hooks; do
    mkdir -p "$(host_disk h1)/etc/systemd/system/$number.service.d"
    printf '[Service]\nEnvironment=ETCDCTL_PEERS=%s\n' "127.0.0.1,$(host_address h2),$(host_address h3)" \
      >"$(host_disk h1)/etc/systemd/system/$number.service.d/peers.conf"
  done
  for number in 1 2; do
    host_boot "h$number" &
    boots+=($!)
  done
  host_boot h3
  host_run h3 'mv /root/etcd /etc/default/etcd && systemctl restart etcd'
  for number in "${boots[@]}"; do wait "$number"; done
  check_health
  # h1, and h3 before it was configured.
  is 2 print_founded

  host_run h1 systemctl enable --now --quiet etcd-hook@nginx etcd-hook@haproxy
  put h1 /services/web/a "$(host_address h2):4001"
  within 20 proxies_have h1 12

  # The member on the host is stopped, and stays so over a reboot.
  host_run h1 systemctl disable --now --quiet etcd
  within 20 put h2 /services/web/b "$(host_address h3):4001"
  within 30 proxies_have h1 "12 13"
  host_reboot h1 &
  number=$!
  within 20 host_run h2 etcdctl rm /services/web/a
  wait "$number"
  is inactive host_run h1 'systemctl is-active etcd || true'
  within 30 proxies_have h1 13

  # One service for all hooks, and an output file that was removed.
  host_run h1 'systemctl enable --now --quiet etcd && systemctl disable --quiet etcd-hook@nginx etcd-hook@haproxy'
  host_run h1 'rm /etc/nginx/conf.d/app.conf && systemctl enable --now --quiet etcd-hooks'
  is inactive host_run h1 'systemctl is-active etcd-hook@nginx || true'
  within 20 proxies_have h1 13
  check_health
}

# print_founded: print how many of h1, h2 and h3 have founded a cluster.
print_founded() {
  local number
  for number in 1 2 3; do host_run "h$number" 'journalctl -u etcd -o cat | grep "cluster founded" || true'; done | wc -l
}

case_sockets() {
  boot_new h1
  install h1
  within 20 is_active h1 etcd
  host_run h1 'systemctl disable --now etcd.service && systemctl enable --now etcd.socket etcd-peer.socket'
  is inactive host_run h1 'systemctl is-active etcd || true'
  # A connection waits until the service serves.
  is 'etcd 0.4.6' host_run h1 curl -s http://127.0.0.1:4001/version
  within 10 is_active h1 etcd
  host_run h1 curl -sf http://127.0.0.1:7001/name
  host_run h1 'systemctl stop etcd.service'
  is 'etcd 0.4.6' host_run h1 curl -s http://127.0.0.1:4001/version
  # Once the data is gone, neither systemd nor a connection starts an empty cluster.
  host_run h1 'rm -r /var/lib/etcd'
  within 10 host_run h1 'systemctl is-failed -q etcd && ! systemctl is-active -q etcd.socket etcd-peer.socket'
  is 65 host_run h1 systemctl show -P ExecMainStatus etcd
  host_run h1 '! curl -s http://127.0.0.1:4001/version && test ! -e /var/lib/etcd/member'
}

case_watchdog() {
  boot_new h1
  install h1
  within 20 is_active h1 etcd
  host_run h1 'mkdir -p /etc/systemd/system/etcd.service.d && printf "[Service]\nWatchdogSec=2\n" \
    >/etc/systemd/system/etcd.service.d/w.conf && systemctl daemon-reload && systemctl restart etcd'
  # It is not restarted while it sends keep-alives.
  sleep 5
  is 0 host_run h1 systemctl show -P NRestarts etcd
  host_run h1 'kill -STOP $(systemctl show -P MainPID etcd)'
  within 20 host_run h1 '[ "$(systemctl show -P NRestarts etcd)" = 1 ]'
  within 20 is_active h1 etcd
}

case_no_loop() { # optional
  boot_new h1
  install h1
  within 20 is_active h1 etcd
  # A data directory with files of another program.
  host_run h1 'systemctl stop etcd && rm -rf /var/lib/etcd/* && install -d -o etcd -g etcd /var/lib/etcd/holiday'
  host_run h1 'systemctl start etcd' && fail "it started"
  # A unit that waits for its restart is activating.
  within 20 has_state h1 etcd failed
  is 65 host_run h1 systemctl show -P ExecMainStatus etcd
  is 0 host_run h1 systemctl show -P NRestarts etcd
  # An option that is not valid.
  host_run h1 'rm -r /var/lib/etcd/holiday && echo ETCD_SNAPSHOT_COUNT=many >>/etc/default/etcd'
  host_run h1 'systemctl start etcd' && fail "it started"
  is 78 host_run h1 systemctl show -P ExecMainStatus etcd
  host_run h1 'sed -i /MANY/Id /etc/default/etcd && systemctl start etcd'
  within 20 is_active h1 etcd
}

case_purge() {
  local left
  files() {
    host_run h1 'find / -xdev \( -path /proc -o -path /sys -o -path /dev -o -path /tmp -o -path /root \
      -o -path /var/log -o -path /var/cache -o -path /var/lib/apt -o -path /var/lib/dpkg -o -path /var/lib/systemd \
      \) -prune -o -print; find /run/systemd/system /etc/systemd 2>/dev/null; cut -d: -f1 /etc/passwd /etc/group' | sort
  }
  boot_new h1
  files >"$HOSTS_STATE/before"
  install h1
  within 20 is_active h1 etcd
  host_run h1 etcdctl set /a 1
  host_run h1 'systemctl enable etcd.socket && systemctl enable --now etcd-discovery'
  host_run h1 apt-get remove -y -q oxetcd >/dev/null 2>&1
  is inactive host_run h1 'systemctl is-active etcd || true'
  host_run h1 test -d /var/lib/etcd/wal
  # Installed again, it has its data.
  install h1
  within 20 is_active h1 etcd
  is 1 host_run h1 etcdctl get /a
  host_run h1 apt-get remove -y -q oxetcd >/dev/null 2>&1
  host_run h1 apt-get purge -y -q oxetcd >/dev/null 2>&1
  files >"$HOSTS_STATE/after"
  left=$(diff "$HOSTS_STATE/before" "$HOSTS_STATE/after" | grep '^[<>]' | grep -vE ' /etc/(passwd|group|shadow|gshadow)-$| /etc/\.pwd\.lock$| /etc/credstore') || true
  rm "$HOSTS_STATE/before" "$HOSTS_STATE/after"
  [ -z "$left" ] || fail "left behind: $left"
  # Installed once more.
  install h1
  within 20 is_active h1 etcd
}

# build_later_version VERSION: print the path of a repository with the same files as a package of that version.
build_later_version() {
  local work=$HOSTS_STATE/h4/later
  rm -rf "$work"
  mkdir -p "$work/repository"
  repack "$1" "$work/repository/oxetcd_$1_amd64.deb"
  index_package "$work/repository/oxetcd_$1_amd64.deb"
  echo "$work/repository"
}

# repack VERSION FILE: write a package of that version with the same files.
repack() {
  dpkg-deb -R "$SYSTEM_DEB" "$2.files"
  sed -i "s/^Version: .*/Version: $1/" "$2.files/DEBIAN/control"
  dpkg-deb -Znone -b "$2.files" "$2" >/dev/null
  rm -r "$2.files"
}

# index_package FILE: make the folder of a package an apt repository that offers it.
index_package() {
  {
    dpkg-deb -f "$1" | sed '/^$/d'
    printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n' "${1##*/}" "$(stat -c %s "$1")" "$(sha256sum "$1" | cut -d' ' -f1)"
  } >"${1%/*}/Packages"
}

# upgrade HOST REPOSITORY: upgrade with apt.
upgrade() {
  cp -r "$2" "$(host_disk "$1")/root/repository"
  host_run "$1" 'rm -f /etc/apt/sources.list && echo "deb [trusted=yes] file:/root/repository ./" >/etc/apt/sources.list.d/next.list'
  guide "$1" upgrade/repository >"$HOSTS_STATE/$1/apt"
}

# boot_with_token HOST TOKEN: boot a new disk with the package and a cloud-config.
boot_with_token() {
  install_on_disk "$1"
  print_discovery_config "$2" "$1" | user_data "$1"
  host_boot "$1"
}

# form_cluster: boot h1, h2 and h3 at once with a token of the discovery service on h4; the token is in the file
# `token`.
form_cluster() {
  local number token boots
  boot_new h4
  install h4
  host_run h4 "printf 'ETCD_DISCOVERY_ADDR=%s:8087\n' $(host_address h4) >/etc/default/etcd-discovery"
  host_run h4 systemctl disable --now --quiet etcd
  host_run h4 systemctl enable --now --quiet etcd-discovery
  token=$(host_run h4 curl -sf "http://$(host_address h4):8087/new?size=3")
  echo "$token" >"$HOSTS_STATE/h4/token"
  # Each by its id, since the hosts are child processes too.
  boots=()
  for number in 1 2 3; do
    boot_with_token "h$number" "$token" &
    boots+=($!)
  done
  for number in "${boots[@]}"; do wait "$number"; done
  for number in 1 2 3; do within 60 is_active "h$number" etcd; done
  within 30 put h1 /seen/1 yes
  for number in 1 2 3; do within 30 has_value "h$number" /seen/1 yes; done
  check_health
}

# check_health: check that there are three members with a leader.
check_health() {
  local number
  for number in 1 2 3; do within 60 has_voters "h$number" 3; done
  is "h1 h2 h3" print_names h2
  for number in 1 2 3; do
    within 10 host_run "h$number" "etcdctl --peers $(host_address "h$number"):4001 cluster-health"
  done
}

# check_hook HOST KEY...: check that the hook of a host ran once for each of these keys below /seen and for no others.
# Changes are identified by their index.
check_hook() {
  local host=$1 lines='sort /var/tmp/seen | uniq | wc -l'
  shift
  within 30 host_run "$host" "[ \"\$($lines)\" -ge $# ]"
  is "$(printf '%s\n' "$@" | sort | xargs)" host_run "$host" "cut -d' ' -f1 /var/tmp/seen | sort | xargs"
}

case_cloud_config() { # optional
  local round number
  for round in $(seq "${SYSTEM_ROUNDS:-1}"); do
    form_cluster
    for number in 2 3 4 5; do put "h$((number % 3 + 1))" "/seen/$number" yes; done
    for number in 1 2 3; do check_hook "h$number" /seen/1 /seen/2 /seen/3 /seen/4 /seen/5; done
    [ "$round" = "${SYSTEM_ROUNDS:-1}" ] || hosts_end
  done
}

# Reboots, partitions, power failures, a lost disk and an upgrade, without manual steps.
case_life() {
  local number token writer work last
  form_cluster
  token=$(cat "$HOSTS_STATE/h4/token")
  work=$HOSTS_STATE/h4

  host_reboot h2 &
  number=$!
  within 30 put h1 /seen/rebooted yes
  wait "$number"
  within 30 has_value h2 /seen/rebooted yes
  check_health

  host_cut h3
  within 30 put h1 /seen/cut yes
  sleep 3
  host_heal h3
  within 30 has_value h3 /seen/cut yes
  check_health
  for number in 1 2 3; do check_hook "h$number" /seen/1 /seen/rebooted /seen/cut; done

  # Power failure of all hosts; the discovery service starts last.
  for number in 1 2 3 4; do host_crash "h$number"; done
  for number in 1 2 3; do host_boot "h$number"; done
  within 30 put h1 /seen/dark yes
  check_health
  host_boot h4
  for number in 1 2 3; do check_hook "h$number" /seen/1 /seen/rebooted /seen/cut /seen/dark; done

  # Power failure and loss of the disk; the new disk has the same package and cloud-config.
  host_crash h1
  within 30 put h2 /seen/lost yes
  host_end h1
  boot_with_token h1 "$token"
  within 60 has_value h1 /seen/lost yes
  check_health
  for number in 2 3; do check_hook "h$number" /seen/1 /seen/rebooted /seen/cut /seen/dark /seen/lost; done
  # The hook on the new disk has no state: it starts with the next change.
  within 30 is_active h1 etcd-hooks

  # A client that tries every member before a write counts as failed.
  (
    count=0
    until [ -e "$work/stop" ]; do
      count=$((count + 1))
      done=
      for try in 1 2 3 4 5 6 7 8 9; do
        if put "h$((try % 3 + 1))" "/seen/load/$count" x >/dev/null; then done=yes && break; fi
        sleep 0.3
      done
      echo "$count ${done:-FAILED}"
    done >"$work/writes"
  ) &
  writer=$!
  trap "kill $writer 2>/dev/null || true" EXIT
  repack 99.0-1 "$work/oxetcd_99.deb"
  guide h1 upgrade/prepare >/dev/null
  for number in 1 2 3; do
    cp "$work/oxetcd_99.deb" "$(host_disk "h$number")/root"
    guide "h$number" upgrade/try >/dev/null
    guide "h$number" upgrade/install >/dev/null
    is 99.0-1 host_run "h$number" dpkg-query -W -f '${Version}' oxetcd
    within 30 is_active "h$number" etcd
    within 30 is_active "h$number" etcd-hooks
    within 30 has_voters "h$number" 3
    within 30 guide "h$number" upgrade/health
  done
  touch "$work/stop"
  wait "$writer"
  grep -q FAILED "$work/writes" && fail "a write failed"
  last=$(wc -l <"$work/writes")
  [ "$last" -gt 10 ] || fail "too few writes"
  check_health
  # A repeated write may have been applied twice; the hook ran once for each change, on all hosts.
  for number in 1 2 3; do
    within 30 host_run "h$number" "grep -q '^/seen/load/$last ' /var/tmp/seen"
    is "$(seq "$last" | sort | xargs)" host_run "h$number" \
      "sed -n 's,^/seen/load/\\([0-9]*\\) .*,\\1,p' /var/tmp/seen | sort -u | xargs"
    is "" host_run "h$number" "sort /var/tmp/seen | uniq -d"
    host_run "h$number" "grep /load/ /var/tmp/seen | sort" >"$work/seen.$number"
  done
  cmp "$work/seen.1" "$work/seen.2" && cmp "$work/seen.1" "$work/seen.3" || fail "the hooks saw different changes"

  # Removal of the package.
  host_run h3 apt-get remove -y -q oxetcd >/dev/null 2>&1
  is "" host_run h3 'cat /proc/[0-9]*/comm | grep etcd || true'
  host_run h3 test -d /var/lib/etcd/wal
  host_run h3 apt-get purge -y -q oxetcd >/dev/null 2>&1
  is "" host_run h3 'find / -xdev \( -path /proc -o -path /sys -o -path /root -o -path /var/log -o -path /var/lib/apt \
    -o -path /var/cache -o -path /var/lib/cloud -o -path /etc/credstore \) -prune -o -iname "*etcd*" -print; find /run -xdev -iname "*etcd*"'
  is "" host_run h3 'grep -l etcd /etc/passwd /etc/group || true'
}

# print_section PAGE SECTION: print a section of a page.
print_section() {
  awk -v section="## $2" '/^## / { inside = $0 == section } inside' "$1"
}

# print_block PAGE SECTION NUMBER: print a block of commands for a host, with the addresses of the hosts. tests/docs/run
# looks for a call with these arguments for each such block of the documentation.
print_block() {
  print_section "$1" "$2" | awk -v number="$3" '
    /^```sh host$/ { count++; code = count == number; next }
    /^```$/ { code = 0 }
    code' | sed "s/10\.0\.0\./$HOSTS_NET.1/g"
}

# The sections of the documentation on the package, on hooks and on cloud-config.
case_readme() {
  local unit path
  boot_new h1
  boot_new h2
  mkdir -p "$(host_disk h2)/root/target/package"
  cp "$SYSTEM_DEB" "$(host_disk h2)/root/target/package"
  # The packages are built already.
  mkdir "$(host_disk h2)/root/packaging"
  ln -s /usr/bin/true "$(host_disk h2)/root/packaging/build"
  host_run h2 "set -e; cd /root; export PAGER=cat; $(print_block README.md "etcd as a system service" 1)
    $(print_block docs/start/install.md "Install on Debian or Ubuntu, or from the RPM" 1)" >"$HOSTS_STATE/h2/apt" 2>&1 ||
    { cat "$HOSTS_STATE/h2/apt" >&2; fail "not installed"; }
  within 20 is_active h2 etcd
  # The first member, then this one.
  install h1
  print_peers_config 1 >"$(host_disk h1)/etc/default/etcd"
  host_run h1 systemctl restart etcd
  host_run h2 "set -e; $(print_block docs/start/install.md "Install on Debian or Ubuntu, or from the RPM" 2)"
  within 30 has_voters h2 2
  is "h1 n2" print_names h2
  within 10 host_run h2 'systemctl status etcd | grep -q "follower of h1\|leader of 2"'
  host_run h2 "set -e; $(print_block docs/operate/backup.md "Make backups" 1)" | grep -q '\.' || fail "no backup"
  # All units and paths in it exist.
  for unit in $(print_section docs/start/one-host.md "Manage the daemon with systemctl" | sed -n 's/^| \(.*\) | .*/\1/p' | grep -o '`[^`]*`' | tr -d '`'); do
    host_run h2 "systemctl cat ${unit/NAME/x}" >/dev/null || fail "no $unit"
  done
  for path in $({ print_section docs/start/install.md "Install on Debian or Ubuntu, or from the RPM"
    print_section docs/start/one-host.md "Manage the daemon with systemctl"; } | grep -oE '/(etc|var)/[a-z./-]+[a-z]' | sort -u); do
    case $path in /var/lib/cloud/*) ;; *) host_run h2 test -e "$path" || fail "no $path" ;; esac
  done
  printf 'key: /a\ncommand: touch /run/seen\n' >"$(host_disk h2)/etc/etcd/hooks.d/x.yaml"
  host_run h2 'systemctl start etcd-hook@x && etcdctl set /a 1'
  within 10 host_run h2 test -e /run/seen
  host_run h2 'systemctl start etcd-hooks && systemctl start etcd-discovery'
  is inactive host_run h2 'systemctl is-active etcd-hook@x || true'
  host_run h2 'etcdctl set /a 2'
  # The block on hooks: the hook's own service replaces the one for all hooks.
  printf 'key: /services\ncommand: touch /run/proxy\n' >"$(host_disk h2)/etc/etcd/hooks.d/proxy.yaml"
  host_run h2 "export PAGER=cat; $(print_block docs/hooks/hooks.md "Running hooks" 1)" >/dev/null
  within 10 is_active h2 etcd-hook@proxy
  is inactive host_run h2 'systemctl is-active etcd-hooks || true'
  host_run h2 'etcdctl set /services 1'
  within 10 host_run h2 test -e /run/proxy
  # The block on confd.
  mkdir -p "$(host_disk h2)"/etc/confd/{conf.d,templates}
  printf '[template]\nsrc = "nginx.tmpl"\ndest = "/run/nginx.conf"\nkeys = ["/services"]\n' \
    >"$(host_disk h2)/etc/confd/conf.d/nginx.toml"
  echo 'server {{getv "/services"}};' >"$(host_disk h2)/etc/confd/templates/nginx.tmpl"
  host_run h2 "set -e; $(guide_text from-confd/convert 'api v3=api v2'); $(guide_text from-confd/compare)" | grep -qx '+server 1;'

  # The section on cloud-config, with an equivalent document.
  cat >"$(host_disk h2)/root/user-data.yaml" <<END
#cloud-config
coreos:
  etcd:
    name: n2
    addr: $(host_address h2):4001
    peer-addr: $(host_address h2):7001
    peers: $(host_address h1):7001
END
  host_run h2 "set -e; cd /root; $(print_block docs/cluster/cloud-config.md "Run it on a host" 1)"
  within 20 is_active h2 etcd
  within 30 has_voters h2 2
  host_run h2 "export PAGER=cat; $(print_block docs/cluster/cloud-config.md "Run it on a host" 2)" >/dev/null
  within 20 is_active h2 etcd
  within 30 has_voters h2 2
}

# readme_make_host HOST: create a disk with the package and with nginx, which starts at the boot.
readme_make_host() {
  HOSTS_BASE=$(hosts_derive guides-1 'systemctl disable nginx' nginx-light rsync) install_on_disk "$1"
  chroot "$(host_disk "$1")" systemctl -q enable nginx
}

# The steps 2 to 4 of the README, on a new host. Afterwards, another host can neither read nor write a key.
scenario_readme_steps() {
  local block url port
  hosts_end
  readme_make_host h1
  rm -r "$(host_disk h1)/etc/credstore"
  host_boot h1
  for block in readme/user-data readme/configure readme/hook readme/start; do guide h1 "$block" >/dev/null; done
  within 60 host_run h1 "etcdctl rollout wait /config/web | grep 'applied on 1 host'"
  guide h1 readme/set >/dev/null

  # The default site of nginx shows that h2 reaches h1, so curl's status 7 below means a refused connection.
  boot_new h2
  url=http://$(host_address h1)
  within 20 host_run h2 curl -s -m 5 "$url/"
  for port in 4001 2379; do
    print_failure 7 host_run h2 curl -s -m 5 "$url:$port/v2/keys/config/web/root" >/dev/null
    print_failure 7 host_run h2 curl -s -m 5 "$url:$port/v2/keys/config/web/root" -XPUT -d value=/etc >/dev/null
    print_failure 7 host_run h2 curl -s -m 5 "$url:$port/v3/kv/put" -d '{"key": "YQ==", "value": "Yg=="}' >/dev/null
  done
  for port in 7001 8080; do print_failure 7 host_run h2 curl -s -m 5 "$url:$port/" >/dev/null; done
  is /srv/www host_run h1 etcdctl get /config/web/root
}

# The README's first screen, on three new hosts.
scenario_readme_undo() {
  local number
  hosts_end
  for number in 1 2 3; do
    readme_make_host "h$number"
    print_peers_config "$number" >"$(host_disk "h$number")/etc/default/etcd"
    host_boot "h$number"
    within 60 has_voters "h$number" "$number"
  done

  host_run h1 etcdctl set /config/web/root /srv/www >/dev/null
  for number in 1 2 3; do
    guide "h$number" readme/hook
    host_run "h$number" 'mkdir /srv/www; echo new >/srv/www/index.html; systemctl -q enable --now etcd-hooks'
  done
  within 120 host_run h1 "etcdctl rollout wait /config/web | grep 'applied on 3 hosts'"

  guide h1 readme/undo >/dev/null
  for number in 1 2 3; do is new host_run "h$number" curl -fsS http://127.0.0.1:8080/; done
  is 1 core_count_failed_hosts
}

# The .rpm: installed, upgraded and removed on a host with rpm.
case_rpm() {
  local image rpm disk before
  rpm=$(echo "${SYSTEM_DEB%/*}"/oxetcd-*.rpm)
  image=$(hosts_derive rpm-1 'rm -rf /var/lib/apt/lists/*' rpm)
  HOSTS_BASE=$image host_make h1
  disk=$(host_disk h1)
  cp "$rpm" "$disk/root/oxetcd.rpm"
  rpm -qp --requires "$rpm" | grep -x 'systemd >= 247' >/dev/null
  # A policy that also overrides the preset of the package.
  mkdir -p "$disk/etc/systemd/system-preset"
  echo 'disable *' >"$disk/etc/systemd/system-preset/00-none.preset"
  user_data h1 <<<$'#cloud-config\ncoreos: {etcd: {name: configured}}'
  host_boot h1
  # Without dependencies, since Debian's systemd is not in the database of rpm.
  host_run h1 rpm -i --nodeps /root/oxetcd.rpm
  has_state h1 etcd-backup.timer inactive
  host_run h1 systemctl enable --now --quiet etcd
  is configured host_run h1 curl -s http://127.0.0.1:7001/name
  host_run h1 etcdctl set /message hello
  # A template is verified as the instance "i", or "test_instance" on Debian 13, and an announcer needs the service that it announces.
  printf '[Service]\nExecStart=/bin/true\n' | host_run h1 'tee /run/systemd/system/i.service >/run/systemd/system/test_instance.service'
  is "" host_run h1 'systemd-analyze verify --man=no /usr/lib/systemd/system/etcd*[!d] 2>&1'
  before=$(host_run h1 systemctl show -P MainPID etcd)
  host_run h1 'echo "# mine" >>/etc/etcd/etcd.conf && rpm -U --nodeps --replacepkgs /root/oxetcd.rpm'
  [ "$(host_run h1 systemctl show -P MainPID etcd)" != "$before" ] || fail "it was not restarted"
  host_run h1 tail -n 1 /etc/etcd/etcd.conf | grep -qx '# mine' || fail "its configuration was replaced"
  is hello host_run h1 etcdctl get /message
  host_run h1 rpm -e oxetcd
  is "" host_run h1 'cat /proc/[0-9]*/comm | grep etcd || true'
  is "" host_run h1 'find /usr /etc/systemd -iname "*etcd*"'
  host_run h1 test -d /var/lib/etcd/wal

  # Without that policy, the backups begin with the installation.
  host_run h1 'rm /etc/systemd/system-preset/00-none.preset && rpm -i --nodeps /root/oxetcd.rpm'
  is enabled host_run h1 systemctl is-enabled etcd-backup.timer
  within 10 is_active h1 etcd-backup.timer
}

# With Debian's cloud-init, which applies its part of the document.
case_cloud_init() {
  local disk seed
  HOSTS_BASE=$(hosts_cloud_base)
  install_on_disk h1
  disk=$(host_disk h1)
  seed=$disk/var/lib/cloud/seed/nocloud
  mkdir -p "$seed"
  printf 'instance-id: i-1\nlocal-hostname: h1\n' >"$seed/meta-data"
  cat >"$seed/user-data" <<'END'
#cloud-config
write_files:
  - path: /root/written
    content: by cloud-init
coreos:
  etcd:
    name: by etcd-cloudinit
    addr: $private_ipv4:4001
    peer-addr: $private_ipv4:7001
  units:
    - name: etcd.service
      command: start
END
  host_boot h1
  within 60 is_active h1 etcd
  is "by etcd-cloudinit" print_names h1
  is "by cloud-init" host_run h1 cat /root/written
  is "" host_run h1 'journalctl -b -o cat | grep -i "ordering cycle" || true'
  # It founds one cluster, at the first start.
  is 1 host_run h1 'journalctl -u etcd -o cat | grep -c "cluster founded"'
}

# A refused document starts no member.
case_refused() {
  install_on_disk h1
  user_data h1 <<'END'
#cloud-config
coreos:
  etcd:
    name: [web1
END
  host_boot h1
  is failed host_run h1 'systemctl is-active etcd-cloudinit || true'
  is inactive host_run h1 'systemctl is-active etcd || true'
  host_run h1 'test ! -e /var/lib/etcd/member'
  user_data h1 <<'END'
#cloud-config
coreos:
  etcd:
    name: web1
END
  host_run h1 systemctl restart etcd-cloudinit etcd
  within 20 is_active h1 etcd
  is web1 host_run h1 'curl -s http://127.0.0.1:7001/name'
  # With another name the member is refused and not restarted, since its directory has a key.
  host_run h1 etcdctl set /a 1
  sed -i 's/web1/web2/' "$(host_disk h1)/var/lib/cloud/instance/user-data.txt"
  host_run h1 'systemctl restart etcd-cloudinit etcd' && fail "it started"
  within 10 host_run h1 '[ "$(systemctl show -P ExecMainStatus etcd)" = 65 ]'
  is failed host_run h1 'systemctl is-active etcd || true'
}

# The package starts with its defaults before the cloud-config is there.
case_race_late() {
  boot_new h1
  boot_new h2
  install h1
  within 20 is_active h1 etcd
  print_peers_config 1 >"$(host_disk h1)/etc/default/etcd"
  host_run h1 systemctl restart etcd
  within 20 put h1 /kept yes

  install h2
  within 20 is_active h2 etcd
  user_data h2 <<END
#cloud-config
coreos:
  etcd:
    name: second
    peers: $(host_address h1):7001
    addr: \$private_ipv4:4001
    peer-addr: \$private_ipv4:7001
END
  host_run h2 systemctl start etcd-cloudinit
  within 30 has_value h2 /kept yes
  is "h1 second" print_names h2
  within 30 has_voters h1 2
}

# The drop-in is written while etcd starts, before a daemon-reload.
case_race_drop_in() {
  boot_new h1
  install h1
  within 20 is_active h1 etcd
  host_run h1 'systemctl stop etcd && rm -rf /var/lib/etcd/*'
  host_run h1 'mkdir -p /run/systemd/system/etcd.service.d &&
    printf "[Service]\nEnvironment=\"ETCD_NAME=meant %%%% \\\\\"it\\\\\"\"\n" >/run/systemd/system/etcd.service.d/20-cloudinit.conf'
  host_run h1 systemctl start --no-block etcd
  # It does not found a cluster and is restarted.
  within 20 host_run h1 '[ "$(systemctl show -P NRestarts etcd)" -ge 2 ]'
  host_run h1 'journalctl -u etcd -o cat | grep -q "ETCD_NAME in the files of etcd.service differs"'
  host_run h1 'test ! -e /var/lib/etcd/member'
  host_run h1 systemctl daemon-reload
  within 20 is_active h1 etcd
  host_run h1 'curl -s http://127.0.0.1:4001/v2/keys/_etcd/machines' | grep -qF '"/_etcd/machines/meant % \"it\""'
}
