# The case `tracker` of tests/system/run: the health tracker and its connection to systemd 247, 252 and 257.
# Each scenario boots a host whose announcers have the check of a site's service.
#
# shellcheck shell=bash

tracker_run() { host_run h1 bash -ec "$1"; }
tracker_unit() { printf '%s\n' "${@:2}" >"$(host_disk h1)/etc/systemd/system/$1"; }
tracker_count_is() { [ "$(tracker_run 'etcdctl ls /checked' | wc -l)" = "$1" ]; }

# tracker_announcer USER: write an announcer that no dependency stops, so that only its check can withdraw it.
tracker_announcer() {
  tracker_unit "check-$1.service" '[Service]' "User=$1" Environment=ETCD_HOST_ADDRESS=127.0.0.1 \
    Environment=ETCD_ANNOUNCE_UNIT=web.service \
    'Environment="ETCD_ANNOUNCE_CHECK=etcdctl site probe --unit web.service --unit worker.service --port 8000 --path /"' \
    "Environment='ETCD_ANNOUNCE_PROBE={\"units\":[\"web.service\",\"worker.service\"],\"port\":8000,\"path\":\"/\"}'" \
    "ExecStart=/usr/bin/etcdctl announce /checked/$1 up --ttl 10 --check-failures 2"
}

# tracker_withdraws SECONDS FAULT REPAIR: all announcers must withdraw in time, and return after the repair.
tracker_withdraws() {
  local count
  count=$(tracker_run 'etcdctl ls /checked' | wc -l)
  [ "$count" -gt 0 ] || fail "nothing is announced before: $2"
  tracker_run "$2"
  within "$1" tracker_count_is 0
  tracker_run "$3"
  within 20 tracker_count_is "$count"
}

tracker_boot() {
  hosts_end
  boot_new h1
  install h1
  cat >"$(host_disk h1)/srv/web" <<'END'
use IO::Socket::INET;
my $listener = IO::Socket::INET->new(LocalAddr => '127.0.0.1:8000', Listen => 64, ReuseAddr => 1);
while (my $client = $listener->accept) {
  while (<$client>) { last if /^\r$/ }
  print $client "HTTP/1.0 200 OK\r\n\r\n";
}
END
  tracker_unit web.service '[Service]' 'ExecStart=/usr/bin/perl /srv/web'
  tracker_unit 1st-worker_2.service '[Service]' 'ExecStart=/bin/sleep infinity'
  # The check names an alias, but systemd's signals have the escaped form of the unit's own name.
  ln -s 1st-worker_2.service "$(host_disk h1)/etc/systemd/system/worker.service"
  tracker_unit part@.service '[Unit]' PartOf=web.service '[Service]' ExecStart=/bin/false
  tracker_unit etcd-announce@broken.service '[Unit]' PartOf=web.service '[Service]' Type=oneshot ExecStart=/bin/false
  tracker_announcer root
  tracker_announcer nobody

  tracker_run 'systemctl stop "*.timer"; systemctl daemon-reload; systemctl start etcd web worker check-root check-nobody'
  within 60 tracker_count_is 2
}

# The tests' stand-in of systemd serves these types and values: see tests/fleet/test_mock_systemd.py.
tracker_check_recordings() {
  local unit types
  types=$(for unit in web_2eservice dbus_2esocket _2d_2emount; do
    host_run h1 busctl introspect org.freedesktop.systemd1 "/org/freedesktop/systemd1/unit/$unit"
  done | awk '$2 == "property" { print substr($1, 2), $3 }')
  is '' comm -23 <(sort tests/data/systemd/types) <(sort -u <<<"$types")
  scenario_units_recording
}

# Neither announcer may start a process or a thread, or subscribe again, in three rounds of checks.
tracker_check_idleness() {
  local sample before
  # A child that has ended leaves its page faults in field 11.
  # shellcheck disable=SC2016 # The host expands it.
  sample='for pid in $(systemctl show -P MainPID check-root check-nobody); do
    ls /proc/$pid/task | wc -l; cut -d " " -f 11 /proc/$pid/stat
  done | xargs'
  tracker_run 'systemctl restart check-root check-nobody'
  sleep 5
  before=$(tracker_run 'ss -Hx src /run/systemd/private')
  [ -n "$before" ] || fail 'the announcer has no subscription'

  # A timer starts this unit every 30 s.
  tracker_run 'systemctl start etcd-report'
  sleep 10
  is "$before" tracker_run 'ss -Hx src /run/systemd/private'
  is '1 0 1 0' tracker_run "$sample"
}

# tracker_check VERSION
tracker_check() {
  local lines kill_worker='systemctl kill -s KILL worker'
  tracker_boot
  says "$(host_run h1 systemctl show -P Version)" "^$1"
  tracker_check_recordings
  tracker_check_idleness

  tracker_run '! systemctl start etcd-announce@broken 2>/dev/null'
  tracker_run 'etcdctl site probe --unit web --unit dbus.socket --unit=-.mount --unit system.slice'
  says "$(print_failure 1 tracker_run 'etcdctl site probe --unit "no{such}"')" 'is not active: inactive'

  # A check may time out while systemd is busy, but nothing may be withdrawn.
  lines=$(tracker_run 'journalctl -q -t etcdctl -u "check-*" | grep announcing')
  tracker_run 'systemctl daemon-reexec; sleep 4; systemctl daemon-reload; sleep 4'
  is "$lines" tracker_run 'journalctl -q -t etcdctl -u "check-*" | grep announcing'

  # Two checks fail within 6.7 s, or within 12.7 s if each waits for its timeout.
  tracker_withdraws 8 "$kill_worker" 'systemctl start worker'
  tracker_withdraws 8 "systemctl daemon-reexec; sleep 4; $kill_worker" 'systemctl start worker'
  tracker_withdraws 8 'systemctl start part@new' 'systemctl reset-failed'
  tracker_withdraws 14 'systemctl kill -s STOP web' 'systemctl kill -s CONT web'

  # This version cannot stop an announcer with its crashed unit, so the announcer must not wait for two intervals.
  if [ "$1" = 247 ]; then
    tracker_withdraws 2 'systemctl kill -s KILL web' 'systemctl start web'
  fi

  # Without a D-Bus daemon, only root can learn the units' state.
  tracker_run 'systemctl mask -q --now dbus.socket dbus.service'
  within 20 tracker_count_is 1
  is /checked/root tracker_run 'etcdctl ls /checked'
  tracker_withdraws 8 "systemctl daemon-reexec; $kill_worker" 'systemctl start worker'
}

case_tracker() { # optional
  host_make h1
}

scenario_tracker_bullseye() { HOSTS_BASE=$(hosts_older_systemd_base) tracker_check 247; }
scenario_tracker_bookworm() { HOSTS_BASE=$(HOSTS_SUITE=bookworm hosts_base) tracker_check 252; }
scenario_tracker_trixie() { HOSTS_BASE=$(HOSTS_SUITE=trixie hosts_base) tracker_check 257; }

# An idle host starts no process for its report, and reads no unit again.
scenario_tracker_idle_host() {
  local subscription drop_ins=/etc/systemd/system/etcd-report.service.d hook_drop_ins=/etc/systemd/system/etcd-hooks.service.d
  # shellcheck disable=SC2016 # Expanded on the host.
  local is_skipped='systemctl start etcd-report; [ "$(systemctl show -P ConditionResult etcd-report)" = no ]'
  tracker_boot
  tracker_run 'mkdir -p /etc/etcd/hooks.d /var/lib/etcd-backup; systemctl start etcd-hooks'
  within 45 tracker_run 'test -e /run/etcd-hooks.reporting'
  tracker_run "$is_skipped"
  subscription=$(tracker_run 'ss -Hx src /run/systemd/private')
  [ -n "$subscription" ] || fail 'the announcer has no subscription'

  tracker_run 'echo exit-code 26 >/var/lib/etcd-backup/.last-result'
  sleep 65
  says "$(tracker_run 'etcdctl host show h1')" 'the last backup failed'
  is "$subscription" tracker_run 'ss -Hx src /run/systemd/private'

  # The timer takes over at once from a hook service that could not clean up.
  tracker_run 'systemctl kill -s KILL etcd-hooks'
  within 4 tracker_run '! test -e /run/etcd-hooks.reporting'
  tracker_run "! { $is_skipped; }"

  # It also takes over from a hook service that can no longer remove its marker.
  within 60 tracker_run 'systemctl -q is-active etcd-hooks && test -e /run/etcd-hooks.reporting'
  tracker_run "mkdir $hook_drop_ins; printf '%s\n' '[Service]' ProtectSystem=strict >$hook_drop_ins/strict.conf
    systemctl daemon-reload; systemctl restart etcd-hooks; ! { $is_skipped; }"
  tracker_run "rm -r $hook_drop_ins; systemctl daemon-reload; systemctl restart etcd-hooks"

  # A drop-in may name other files, which only the timer's service reads.
  within 60 tracker_run 'systemctl -q is-active etcd-hooks && test -e /run/etcd-hooks.reporting'
  tracker_run "mkdir $drop_ins /srv/backup; echo timeout 26 >/srv/backup/.last-result
    printf '%s\n' '[Service]' Environment=ETCDCTL_BACKUP_STATE=/srv/backup >$drop_ins/state.conf; systemctl daemon-reload"
  within 80 tracker_run 'etcdctl host show h1 | grep -F "failed (timeout)"'
}
