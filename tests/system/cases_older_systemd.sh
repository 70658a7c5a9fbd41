# The case `older_systemd` of tests/system/run: a site with managed TLS on systemd 247, the oldest supported version.
# h1 is the only member and has the checkout. h2 is a worker, and runs the service.
#
# shellcheck shell=bash

older_run() { host_run h1 "set -e; cd /root/site; $1"; }
older_write() { command install -D -m 644 /dev/stdin "$(host_disk h1)/root/site/$1"; }

# older_set_page TEXT: edit the file of the service, which does not start with the text "bad".
older_set_page() { echo "$1" | older_write services/web/files/etc/web.page; }
older_serves() { [ "$(timeout 5 cat <"/dev/tcp/$(host_address h2)/8000")" = "$1" ]; }

# older_print_passed UNIT NAME: print a credential as the running service on h1 sees it.
older_print_passed() { host_run h1 cat "/proc/$(print_property h1 "$1" MainPID)/root/run/credentials/$1.service/$2"; }

# older_set_drop_in UNIT LINE...: replace the test's drop-in on h1, which only root can read.
older_set_drop_in() {
  printf '%s\n' '[Service]' "${@:2}" |
    command install -D -m 600 /dev/stdin "$(host_disk h1)/etc/systemd/system/$1.service.d/test.conf"
  host_run h1 systemctl daemon-reload
}

# older_refuses UNIT TEXT: check that a restart on h1 fails, and logs this text.
older_refuses() {
  print_failure 1 host_run h1 systemctl restart "$1" >/dev/null
  within 10 host_run h1 "journalctl -u $1 -o cat | grep -F '$2'"
  host_run h1 systemctl stop "$1"
}

older_check_secured() {
  within 60 older_run 'etcdctl plan .'
  is 403 host_run h2 curl -sSk -m 10 -o /dev/null -w '%{http_code}' "https://$(host_address h1):4001/v2/keys/"
  if get h1 / >/dev/null; then fail "h1 serves its keys without TLS"; fi
}

# Check who can read the member's copy of the secret, and that the copy ends with the service.
older_check_privacy() {
  local directory=/run/credentials/etcd.service
  local secret=$directory/etcd.peer-secret

  is "$(host_run h1 cat /etc/credstore/etcd.peer-secret)" older_print_passed etcd etcd.peer-secret
  says "$(host_run h1 findmnt -n -o FSTYPE,OPTIONS $directory)" '^ramfs +ro,'
  site_check_hidden h1 /etc/credstore/etcd.peer-secret

  # The group etcd is for the clients of the unix socket.
  says "$(print_failure 1 host_run h1 runuser -u nobody -g etcd -- cat $secret)" 'Permission denied'
  says "$(print_failure 1 host_run h1 systemd-run --wait --pipe -p User=etcd -p ProtectSystem=yes cat $secret)" 'Permission denied'

  host_run h1 systemctl stop etcd
  is "" host_run h1 "grep -rlsFf /etc/credstore/etcd.peer-secret /run/credentials/etcd.service /run/etcd*; findmnt $directory; true"
  host_run h1 systemctl start etcd
}

case_older_systemd() { # optional
  local host
  HOSTS_BASE=$(hosts_older_systemd_base)
  export HOSTS_BASE
  for host in h1 h2; do
    host_make "$host"
    rm -r "$(host_disk "$host")/etc/credstore"
    host_boot "$host"
    install "$host"
    says "$(host_run "$host" systemctl show -P Version)" '^247\.'
  done

  host_run h1 'etcdctl init /root/site && rm -r /root/site/services/*' >/dev/null
  printf '%s\n' 'name: production' "members: {h1: $(host_address h1)}" 'groups: {web: {hosts: [h2], services: [web]}}' |
    older_write site.yaml
  printf '%s\n' 'restart: web' 'port: 8000' 'health: test -s /run/web/page' 'healthy-for: 0' 'prepare: touch /opt/prepared' |
    older_write services/web/service.yaml
  echo 'u web' | older_write services/web/files/etc/sysusers.d/web.conf
  printf '%s\n' '[Service]' User=web RuntimeDirectory=web 'ExecStartPre=/bin/sh -c "grep -v bad /etc/web.page >/run/web/page"' \
    'ExecStart=systemd-socket-activate --listen 8000 --accept --inetd cat /run/web/page' \
    '[Install]' WantedBy=multi-user.target | older_write services/web/files/etc/systemd/system/web.service
  older_set_page first

  print_failure 0 older_run 'etcdctl site user-data h1 | etcd-cloudinit --join -; etcdctl site login' >/dev/null
  older_run 'etcdctl site user-data h2' | print_failure 0 host_run h2 etcd-cloudinit --join - >/dev/null
  print_failure 0 older_run 'etcdctl apply .' >/dev/null
  within 60 older_serves first
  host_run h2 test -e /opt/prepared
  older_check_secured
}

# systemd understands every line of the package's files.
scenario_older_systemd_files() {
  # A template is verified as the instance "i", and etcd-announce@i needs the service that it announces.
  printf '[Service]\nExecStart=/bin/true\n' | host_run h2 'cat >/run/systemd/system/i.service'
  # The announcer makes up for StopPropagatedFrom=.
  is "" host_run h2 'systemd-analyze verify --man=no /usr/lib/systemd/system/etcd*[!d] 2>&1 | grep -v StopPropagatedFrom; true'
  is "" host_run h2 'systemd-sysusers oxetcd.conf 2>&1 && systemd-tmpfiles --create oxetcd.conf 2>&1'
  is "" host_run h2 'journalctl -o cat | grep -E "Unknown (key|lvalue)|NAMESPACE" | grep -v StopPropagatedFrom; true'

  host_run h1 'systemctl start etcd-backup etcd-report && test -e /var/lib/etcd-backup/.last-success'
}

# This systemd does not stop the announcer of a service that has crashed.
scenario_older_systemd_announcer() {
  printf '[Service]\nExecStart=/bin/sleep infinity\n' | host_run h1 'cat >/run/systemd/system/brief.service'
  host_run h1 'mkdir -p /etc/etcd/announce.d && echo ETCD_ANNOUNCE_VALUE=up >/etc/etcd/announce.d/brief.conf'
  host_run h1 'systemctl enable --quiet --runtime etcd-announce@brief && systemctl start brief'
  within 20 host_run h1 'etcdctl ls /services/brief | grep -q .'

  host_run h1 systemctl kill --signal=KILL brief
  within 20 host_run h1 '! etcdctl ls /services/brief | grep -q .'
  is failed print_property h1 brief ActiveState
  host_run h1 'systemctl stop etcd-announce@brief; systemctl reset-failed brief'
}

scenario_older_systemd_changes() {
  older_set_page second
  print_failure 0 older_run 'etcdctl apply .' >/dev/null
  older_serves second

  older_set_page bad
  says "$(print_failure 5 older_run 'etcdctl apply .')" 'was undone'
  within 30 older_serves second
  older_set_page second
}

# Each host is configured again from its cloud-config, which is a credential. h2 reboots under the cluster's lock.
scenario_older_systemd_reboot() {
  local host page init
  page=$(host_run h2 cat /run/web/page)
  init=$(host_init h2)
  older_run "$(guide_text hosts/grant)" >/dev/null
  host_run h2 systemctl start --no-block etcd-reboot
  wait_gone "$init" || fail "h2 has not rebooted"
  host_wait h2
  within 60 host_run h2 test ! -e /var/lib/etcd-reboot/pending
  host_reboot h1

  for host in h1 h2; do
    within 60 is_active "$host" etcd
    is 0 print_property "$host" etcd NRestarts
    host_run "$host" test -s /run/systemd/system/etcd.service.d/20-cloudinit.conf
  done
  within 60 older_serves "$page"
  within 60 host_run h1 etcdctl get /services/production.web/h2
  older_check_secured
}

scenario_older_systemd_privacy() {
  older_check_privacy
  says "$(print_failure 1 host_run h1 runuser -u etcd -- cat /run/credentials/etcd-cloudinit.service/etcd.cloud-config)" \
    'Permission denied'
}

# An automatic restart gets the credentials too.
scenario_older_systemd_restart() {
  host_run h1 'systemctl restart etcd && systemctl reload etcd && systemctl kill --signal=KILL etcd'
  within 30 host_run h1 'systemctl show -P NRestarts etcd | grep -x 1'
  older_check_secured
  is 1 print_property h1 etcd NRestarts
}

# A restart takes new, replaced and removed credentials, with the precedence of later versions.
scenario_older_systemd_sources() {
  local path
  for path in /run/credstore/etcd.conf /etc/credstore/etcd.conf /root/etcd.conf; do
    echo "# $path" | host_run h1 install -D -m 600 /dev/stdin $path
    [ $path != /root/etcd.conf ] || older_set_drop_in etcd LoadCredential=etcd.conf:$path
    host_run h1 systemctl restart etcd
    is "# $path" older_print_passed etcd etcd.conf
  done

  host_run h1 'rm /etc/systemd/system/etcd.service.d/test.conf && systemctl restart etcd 2>/dev/null'
  host_run h1 'rm /run/credstore/etcd.conf /etc/credstore/etcd.conf && systemctl daemon-reload && systemctl restart etcd'
  is '(none)' older_print_passed etcd etcd.conf
}

scenario_older_systemd_discovery() {
  host_run h1 'set -e; etcdctl tls init /root/tls --hosts n1=127.0.0.1
    cp /root/tls/n1/etcd.cert /etc/credstore/etcd-discovery.cert
    cp /root/tls/n1/etcd.key /etc/credstore/etcd-discovery.key
    systemctl start etcd-discovery' >/dev/null
  says "$(host_run h1 curl -fsS --cacert /root/tls/ca.crt https://127.0.0.1:8087/new)" '^https://'
  host_run h1 systemctl stop etcd-discovery
}

# A credential that cannot be passed stops the start.
scenario_older_systemd_refusals() {
  older_set_drop_in etcd LoadCredential=etcd.ca:/root/missing
  older_refuses etcd 'etcd.ca from /root/missing'
  older_set_drop_in etcd LoadCredentialEncrypted=etcd.ca
  older_refuses etcd 'an encrypted credential'
  older_set_drop_in etcd LoadCredential=etcd.roles:%E/missing
  older_refuses etcd 'credstore/etcd.roles in place of %E/missing'
  older_set_drop_in etcd LoadCredential=etcd.roles:missing
  older_refuses etcd 'credstore/etcd.roles in place of missing'
  older_set_drop_in etcd

  host_run h1 install -D /etc/hostname /etc/credstore.encrypted/etcd.ca
  older_refuses etcd 'systemd did not pass it'
  host_run h1 mv /etc/credstore.encrypted /usr/lib/credstore
  older_refuses etcd 'does not find /usr/lib/credstore/etcd.ca'
  host_run h1 rm -r /usr/lib/credstore

  older_set_drop_in etcd-cloudinit LoadCredential=etcd.cloud-config:/root/missing
  older_refuses etcd-cloudinit 'etcd.cloud-config from /root/missing'
  host_run h1 test -e /run/etcd-cloudinit/refused
  older_set_drop_in etcd-cloudinit

  host_run h1 systemctl start etcd
  older_check_secured
}

# Debian has no systemd 250, so this imitates it: the unit has no lines with paths, no fallback overwrites a copy, and
# systemctl reports that version. Both versions adopt a mounted directory with the same code.
scenario_older_systemd_copies() {
  # shellcheck disable=SC2016 # The script expands its own arguments.
  printf '%s\n' '#!/bin/sh' '/bin/systemctl "$@" | sed "1s/^systemd 247/systemd 250/"' |
    command install -D /dev/stdin "$(host_disk h1)/opt/250/systemctl"
  older_set_drop_in etcd Environment=PATH=/opt/250:/usr/sbin:/usr/bin LoadCredential= SetCredential= \
    LoadCredential=etcd.peer-secret:etcd.peer-secret LoadCredential=etcd.roles:etcd.roles

  host_run h1 systemctl restart etcd
  older_check_privacy
  older_check_secured

  older_set_drop_in etcd
  host_run h1 systemctl restart etcd
}
