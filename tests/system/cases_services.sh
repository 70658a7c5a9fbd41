# Cases for the units of docs/services.md.
#
# shellcheck shell=bash

# has_status HOST UNIT TEXT: whether that is the status line of the unit.
has_status() { [ "$(host_run "$1" systemctl show -P StatusText "$2")" = "$3" ]; }

case_announce_and_lock() {
  local name key unit units
  install_on_disk h1
  units=$(host_disk h1)/etc/systemd/system
  printf '[Service]\nExecStart=/bin/sleep infinity\nRestart=always\nRestartSec=2\n' >"$units/web.service"
  printf '#!/bin/sh\nsleep infinity & wait\n' >"$(host_disk h1)/usr/local/bin/scheduler"
  chmod +x "$(host_disk h1)/usr/local/bin/scheduler"
  sed -n '/^# .*scheduler.service$/,/^WantedBy/p' docs/services.md | tee "$units/first.service" >"$units/second.service"
  host_boot h1
  within 60 is_active h1 etcd
  name=$(host_run h1 cat /proc/sys/kernel/hostname)
  key=/services/web/$name

  host_run h1 "$(print_block docs/services.md "The announce unit" 1)"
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

  host_run h1 systemctl start first
  within 20 has_status h1 first "holding /locks/scheduler"
  host_run h1 systemctl start second
  within 20 has_status h1 second "waiting for /locks/scheduler, held by $name"
  for unit in second first; do
    host_run h1 systemctl stop "$unit"
    is inactive host_run h1 systemctl show -P ActiveState "$unit"
  done
  is "" host_run h1 etcdctl ls /locks/scheduler
}
