# The recoveries of docs/operate/backup.md and troubleshooting.md, from their first step on, under steady requests.
# Each scenario may use only the page's commands to get its administrator back.
#
# shellcheck shell=bash

# recovery_renew_host_keys HOST: give a new disk SSH keys of its own, and let the laptop log in.
recovery_renew_host_keys() {
  local disk
  disk=$(host_disk "$1")
  rm "$disk"/etc/ssh/ssh_host_*
  ssh-keygen -q -t ed25519 -N '' -f "$disk/etc/ssh/ssh_host_ed25519_key"
  command install -D -m 600 "$(host_disk h6)/root/.ssh/id_ed25519.pub" "$disk/root/.ssh/authorized_keys"
}

# recovery_fetch_backup: run the page's block, and print the replacement for the name of its file.
recovery_fetch_backup() {
  guide h6 backup/save >/dev/null
  echo "etcd-20260131T040000Z.snap=$(host_run h6 'ls ~/etcd-backup | tail -n 1')"
}

# recovery_restore REPLACEMENT: run steps 2 to 5 of a restore, up to the login. Prints the output of the restore.
recovery_restore() {
  site_empty_members
  guide h6 backup/upload "$1"
  guide h1 backup/restore
  guide h6 backup/join
}

# recovery_lose_quorum: h2 stops, and h3 is destroyed. h1 recovers, and h2 joins it.
recovery_lose_quorum() {
  host_run h2 systemctl stop etcd
  host_end h3
  within 60 has_no_leader h1
  print_failure 0 host_run h1 "$(print_block docs/operate/troubleshooting.md "A lost quorum" 1) --yes" >/dev/null
  print_failure 0 host_run h2 "$(print_block docs/operate/troubleshooting.md "A lost quorum" 2) --yes" >/dev/null
}

# With a site. h1 to h3 are members, h4 is the balancer, h4 and h5 are backends, and h6 is the laptop.

# recovery_replace_hosts HOST...: replace members by bare hosts.
recovery_replace_hosts() {
  local host
  for host; do host_end "$host"; done
  for host; do
    shop_make_host "$host"
    recovery_renew_host_keys "$host"
    host_start "$host"
  done
  for host; do
    host_wait "$host"
    within 60 is_active "$host" ssh
  done
}

# recovery_as CLIENT ARGUMENTS: run etcdctl on the laptop, with the files of another client.
recovery_as() {
  host_run h6 "etcdctl -C https://$(host_address h2):4001 --ca-file ~/$1/etcd.ca --cert-file ~/$1/etcd.cert --key-file ~/$1/etcd.key $2"
}

# recovery_check_site: check that no request has failed, and that the administrator and the other clients can work.
recovery_check_site() {
  within 150 shop_guide backup/check '4 hosts=5 hosts'
  print_failure 0 recovery_as alice 'role get db' >/dev/null
  print_failure 0 recovery_as db 'v3 put /service/state running' >/dev/null

  shop_edit site.yaml "s/version: [^}]*/version: v$RANDOM/"
  shop_apply

  within 60 shop_serves h4 h4 h5
  # shellcheck disable=SC2154 # shop_start_load sets it.
  kill "$shop_load"
  site_check_requests
  echo "  0 of $(wc -l <"$(site_requests)") requests failed"
}

case_recovery() { # optional
  shop_boot
  shop_make_host h5
  recovery_renew_host_keys h5
  host_boot h5

  guide h6 tutorial/init >/dev/null
  shop_place web hosts 'h4, h5'
  shop_set shop healthy-for 0
  shop_guide tutorial/join
  shop_run 'git init -q -b main'
  shop_apply
  within 60 shop_serves h4 h4 h5
  shop_guide backup/clients
}

scenario_recovery_restore() {
  local backup lease
  shop_start_load
  print_failure 0 recovery_as db 'v3 put /service/data kept' >/dev/null
  lease=$(recovery_as db 'v3 lease grant 30' | cut -d ' ' -f 2)
  print_failure 0 recovery_as db "v3 put /service/leader former --lease $lease" >/dev/null
  backup=$(recovery_fetch_backup)
  within 60 recovery_as db 'v3 get /service/leader -w json | grep -v kvs'

  recovery_replace_hosts h1 h2 h3
  shop_guide backup/new-members
  says "$(recovery_restore "$backup")" 'left out' 'v3 "?/service/leader'
  shop_guide backup/login

  is $'/service/data\nkept' recovery_as db 'v3 get /service/data'
  is '' recovery_as db 'v3 get /service/leader'
  recovery_check_site
}

scenario_recovery_quorum() {
  shop_start_load
  recovery_lose_quorum
  recovery_replace_hosts h3
  shop_guide troubleshooting/replace
  recovery_check_site
}

# The laptop keeps its certificate, which the new cluster does not know. One member is reinstalled.
scenario_recovery_rebuild() {
  local host
  shop_start_load
  for host in h2 h3; do host_run "$host" 'systemctl stop etcd && find /var/lib/etcd -mindepth 1 -delete'; done
  recovery_replace_hosts h1
  install h1
  host_run h6 ssh-keygen -R h1 &>/dev/null

  shop_run 'cd; cp .config/etcdctl/sites/production/fleet.secret .; rm -rf shop.git; mv shop shop.git'
  guide h6 backup/rebuild git@example.com:ops=/root >/dev/null
  says "$(print_failure 2 recovery_as alice 'role get db')" 'status 403'
  shop_guide backup/clients

  # The page asks for this wait before a change.
  sleep 30
  recovery_check_site
}

# Without a site: the example of cloud-config/fleet.md, with the hosts of the case `site`.

# fleet_recovery_replace_hosts HOST...: boot new members with the old user-data.
fleet_recovery_replace_hosts() {
  local host
  for host; do host_end "$host"; done
  for host; do
    HOSTS_BASE=$(hosts_cloud_base) install_on_disk "$host"
    rm "$(host_disk "$host")/etc/credstore/etcd.peer-secret"
    seed "$host" <"$(host_disk h6)/root/fleet/member.user-data"
    recovery_renew_host_keys "$host"
    host_run h6 ssh-keygen -R "$(host_address "$host")" &>/dev/null
    host_start "$host"
  done
  for host; do
    within 120 has_voters "$host" 3
    within 60 is_active "$host" ssh
  done
}

# fleet_recovery_check: check that the administrator and CI can work, and that no request has failed.
fleet_recovery_check() {
  local greeting=greeting$RANDOM
  within 150 site_guide alice backup/check '4 hosts=6 hosts'
  site_greet "$greeting"
  print_failure 0 site_apply >/dev/null
  site_check_no_outage "$greeting"
}

case_fleet_recovery() { # optional
  case_site
}

scenario_fleet_recovery_old_hosts() {
  local host
  site_start_load
  host_run h1 systemctl start etcd-backup
  # Let the announcements in the backup expire.
  sleep 15

  site_empty_members
  says "$(print_failure 0 host_run h1 "set -e; $(print_block docs/operate/backup.md "Restore a cluster" 1)")" 'left out'
  for host in h2 h3; do host_run "$host" "$(print_block docs/operate/backup.md "Restore a cluster" 2)"; done
  fleet_recovery_check
}

scenario_fleet_recovery_quorum() {
  site_start_load
  recovery_lose_quorum
  fleet_recovery_replace_hosts h3
  fleet_recovery_check
}

scenario_fleet_recovery_new_hosts() {
  local backup
  site_start_load
  backup=$(recovery_fetch_backup)

  fleet_recovery_replace_hosts h1 h2 h3
  recovery_restore "$backup" >/dev/null
  fleet_recovery_check
}

scenario_fleet_recovery_without_backup() {
  local host
  site_start_load
  fleet_recovery_replace_hosts h1 h2 h3

  guide h6 example/laptop >/dev/null
  site_guide alice hooks/ci >/dev/null
  # shellcheck disable=SC2016 # Expanded on the host.
  site_as alice 'etcdctl secret new | etcdctl set --secret /secrets/web/password
    for file in values workers balancer; do etcdctl apply $file.yaml; done' >/dev/null
  for host in h4 h5 h6; do host_run "$host" systemctl restart etcd; done
  fleet_recovery_check
}

# recovery_print_served: print the ports of etcd on h1, its options, and how it responds to the v2 API.
recovery_print_served() {
  host_run h1 ss -Hltnp | awk '/"etcd"/ { print $4 }' | sort
  host_run h1 'etcd -print-config 2>/dev/null' | grep -v 'data.dir'
  host_run h1 curl -s -o /dev/null -w '%{http_code}\n' 'http://127.0.0.1:{2379,4001}/v2/keys/' -o /dev/null || true
}

# recovery_check_recipes DIRECTORY FILE COMMAND...: restore with each command as etcd's guides do, and check that h1 serves the same.
recovery_check_recipes() {
  local before command
  before=$(recovery_print_served)
  for command in "${@:3}"; do
    print_failure 0 host_run h1 "set -e; systemctl stop etcd; rm -r /var/lib/etcd
      $command snapshot restore $2 --data-dir $1; chown -R etcd: /var/lib/etcd
      systemctl reset-failed; systemctl start etcd; systemctl restart etcd" >/dev/null
    diff <(echo "$before") <(recovery_print_served) || fail "$command has changed what h1 serves, with $2 in $1"
  done
}

# A restore keeps the ports of a host that was switched from Debian's etcd, of the package's defaults, and of a cloud-config.
case_restored_ports() { # optional
  local v2='ETCDCTL_API=2 etcdctl' snapshot
  make_with_debian h1
  host_boot h1
  within 60 host_run h1 etcdctl put old value
  host_run h1 etcdctl snapshot save /root/etcd.snap &>/dev/null
  snapshot=$(base64 "$(host_disk h1)/root/etcd.snap")
  install h1
  within 60 host_run h1 etcdctl v3 put new value
  host_run h1 "$v2 snapshot save /root/own.snap" >/dev/null
  recovery_check_recipes /var/lib/etcd/default /root/etcd.snap etcdutl 'etcdctl v3'
  recovery_check_recipes /var/lib/etcd/default /root/own.snap etcdutl
  recovery_check_recipes /var/lib/etcd /root/own.snap etcdutl "$v2"

  host_end h1
  boot_new h1
  install h1
  base64 -d <<<"$snapshot" >"$(host_disk h1)/root/etcd.snap"
  within 60 host_run h1 etcdctl snapshot save /root/own.snap
  recovery_check_recipes /var/lib/etcd /root/own.snap etcdutl 'etcdctl v3' etcdctl
  recovery_check_recipes /var/lib/etcd /root/etcd.snap etcdutl 'etcdctl v3' etcdctl

  is 0 apply h1 <<<$'#cloud-config\ncoreos: {etcd: {name: n1, addr: "127.0.0.1:4001"}}'
  within 60 host_run h1 etcdctl set /a 1
  recovery_check_recipes /var/lib/etcd /root/own.snap etcdutl
  recovery_check_recipes /var/lib/etcd /root/etcd.snap etcdutl
}

# What an operator has left behind earlier hides neither a second recovery nor the end of the backups.
case_leftovers() {
  local before
  install_on_disk h1
  host_boot h1
  within 20 host_run h1 etcdctl set /kept 1

  for _ in first second; do
    before=$(host_run h1 'curl -s http://127.0.0.1:4001/health | grep -o "clusterId\":\"[0-9a-f]*"')
    host_run h1 'systemctl stop etcd; etcdctl recover --yes' >/dev/null
    within 20 host_run h1 'etcdctl cluster-health'
    if host_run h1 'curl -s http://127.0.0.1:4001/health' | grep -F "$before"; then fail "the recovery was ignored"; fi
  done
  is 1 host_run h1 etcdctl get /kept

  # The recovery would let a forgotten option act again.
  host_run h1 'systemctl stop etcd; echo DAEMON_ARGS=-force >>/etc/default/etcd'
  says "$(print_failure 1 host_run h1 etcdctl recover --yes)" 'still has the option force; nothing was changed'
  host_run h1 'sed -i /^DAEMON_ARGS=-force/d /etc/default/etcd; systemctl start etcd'
  is 1 host_run h1 etcdctl get /kept

  # The stop stands for a reboot, which ends a timer that is not enabled.
  host_run h1 'set -e; systemctl --quiet disable etcd-backup.timer; systemctl start etcd-backup.timer etcd-backup; systemctl stop etcd-backup.timer
    touch -d "2 days ago" /var/lib/etcd-backup/.last-success'
  within 70 host_run h1 'etcdctl doctor | grep "^problem.*overdue; enable etcd-backup.timer"'
  host_run h1 'set -e; systemctl --quiet enable etcd-backup.timer; systemctl start etcd-backup
    test ! -e /var/lib/etcd-backup/.timer-started'
}
