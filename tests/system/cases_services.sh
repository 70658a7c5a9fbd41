# Cases for the units of docs/rollouts/balancers.md and docs/hooks/locks.md.
#
# shellcheck shell=bash

# has_status HOST UNIT TEXT: whether that is the status line of the unit.
has_status() { [ "$(host_run "$1" systemctl show -P StatusText "$2")" = "$3" ]; }

# apply_announcement ITEM: apply a document with this item of coreos.announce on h1, and print the log.
apply_announcement() {
  printf '#cloud-config\ncoreos:\n  announce: [%s]\n' "$1" >"$(host_disk h1)/root/announce.yaml"
  host_run h1 etcd-cloudinit --from-file /root/announce.yaml 2>&1
}

# delay_announcer_restart: make an early restart of h1's announcer stay queued until the killed unit has ended.
# systemd then turns that job into a start, which waits for RestartSec.
delay_announcer_restart() {
  local unit=etcd-announce@web.service folder
  folder=$(host_disk h1)/etc/systemd/system/$unit.d
  mkdir -p "$folder"
  printf '[Service]\nExecStopPost=/bin/sleep 0.7\nRestartSec=1h\n' >"$folder/slow.conf"
  host_run h1 systemctl daemon-reload
  host_run h1 "systemd-run --quiet -p PartOf=$unit -p After=$unit -p 'ExecStop=/bin/sleep 1.5' sleep infinity"
}

# check_announcer_upgrade KEY: check that an upgrade of h1 replaces the announcer without removing its key, and keeps the locked job.
check_announcer_upgrade() {
  local announcer job index
  announcer=$(print_property h1 etcd-announce@web InvocationID)
  job=$(print_property h1 first InvocationID)
  index=$(host_run h1 curl -s -o /dev/null -w '%header{x-etcd-index}' "http://127.0.0.1:4001/v2/keys$1")
  host_run h1 dpkg -i /root/oxetcd.deb >/dev/null
  within 30 has_restarted h1 etcd-announce@web "$announcer"
  within 20 has_status h1 etcd-announce@web "announcing $1"
  # The first event since the upgrade is this write, so the key was neither removed nor written again.
  host_run h1 etcdctl set "${1%/*}/later" 1 >/dev/null
  says "$(host_run h1 curl -s "http://127.0.0.1:4001/v2/keys${1%/*}?wait=true&recursive=true&waitIndex=$((index + 1))")" '/later"'
  host_run h1 etcdctl rm "${1%/*}/later" >/dev/null
  is "$job" print_property h1 first InvocationID
  is "" host_run h1 /usr/libexec/oxetcd/upgrade-announcers
}

# check_crash_loop: check that an announced service of h1 keeps restarting through an outage, and is not announced meanwhile.
check_crash_loop() {
  printf '%s\n' '[Service]' 'ExecStartPre=/bin/sh -c "sleep 0.2; test ! -e /run/outage"' 'ExecStart=/bin/sleep infinity' \
    Restart=always RestartSec=3 | host_run h1 'cat >/run/systemd/system/flaky.service'
  host_run h1 'echo ETCD_ANNOUNCE_VALUE=up >/etc/etcd/announce.d/flaky.conf'
  host_run h1 'systemctl enable --quiet --runtime etcd-announce@flaky && systemctl start flaky'
  within 20 host_run h1 'etcdctl ls /services/flaky | grep -q .'

  host_run h1 'touch /run/outage; systemctl kill --signal=KILL flaky'
  within 60 host_run h1 'systemctl show -P NRestarts flaky | grep -x "[6-9]"'
  is "" host_run h1 etcdctl ls /services/flaky

  host_run h1 rm /run/outage
  within 30 host_run h1 'etcdctl ls /services/flaky | grep -q .'
  host_run h1 systemctl stop flaky
}

case_announce_and_lock() {
  local name key pid unit units
  install_on_disk h1
  units=$(host_disk h1)/etc/systemd/system
  printf '[Service]\nExecStart=/bin/sleep infinity\nRestart=always\nRestartSec=2\n' >"$units/web.service"
  printf '#!/bin/sh\nsleep infinity & wait\n' >"$(host_disk h1)/usr/local/bin/scheduler"
  chmod +x "$(host_disk h1)/usr/local/bin/scheduler"
  sed -n '/^# .*scheduler.service$/,/^WantedBy/p' docs/hooks/locks.md | tee "$units/first.service" >"$units/second.service"
  host_boot h1
  within 60 is_active h1 etcd
  name=$(host_run h1 cat /proc/sys/kernel/hostname)
  key=/services/web/$name

  host_run h1 "$(print_block docs/rollouts/balancers.md "The announce unit" 1)"
  within 20 has_status h1 etcd-announce@web "announcing $key"
  is "$(host_address h5):8080" host_run h1 etcdctl get "$key"
  host_run h1 systemctl stop web
  is "" host_run h1 etcdctl ls /services/web
  is success host_run h1 systemctl show -P Result etcd-announce@web
  host_run h1 systemctl start web
  within 20 host_run h1 etcdctl get "$key"
  # The key goes with a crash of the service, and returns with its restart.
  host_run h1 systemctl kill -s KILL web
  within 20 host_run h1 "journalctl -u etcd-announce@web | grep -c withdrew | grep -qx 2"
  within 20 host_run h1 etcdctl get "$key"

  check_crash_loop

  # The same by a cloud-config: applied, applied again, changed, and without the item.
  cp "$units/web.service" "$units/db.service"
  apply_announcement "{unit: db.service, value: \$hostname:5432}"
  within 20 host_run h1 "etcdctl get /services/db/$name | grep -qx $name:5432"
  pid=$(print_property h1 etcd-announce@db MainPID)
  is "" apply_announcement "{unit: db.service, value: \$hostname:5432}"
  is "$pid" print_property h1 etcd-announce@db MainPID
  apply_announcement '{unit: db.service, value: new, api: v3}'
  within 20 host_run h1 "etcdctl v3 get /services/db/$name | grep -qx new"
  is "" host_run h1 etcdctl ls /services/db
  host_run h1 'systemctl stop db; systemctl start db'
  within 20 has_status h1 etcd-announce@db "announcing /services/db/$name"
  apply_announcement ''
  within 20 host_run h1 "test -z \"\$(etcdctl v3 get /services/db/$name)\""
  is disabled print_property h1 etcd-announce@db UnitFileState
  is_active h1 db

  host_run h1 systemctl start first
  within 20 has_status h1 first "holding /locks/scheduler"
  host_run h1 systemctl start second
  within 20 has_status h1 second "waiting for /locks/scheduler, held by $name"
  delay_announcer_restart
  check_announcer_upgrade "$key"
  for unit in second first; do
    host_run h1 systemctl stop "$unit"
    is inactive host_run h1 systemctl show -P ActiveState "$unit"
  done
  is "" host_run h1 etcdctl ls /locks/scheduler
}
