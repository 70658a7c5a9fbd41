# The case `units` of tests/system/run: what a site does to each kind of unit, on real systemd.
# h1 is the only member, runs the services and has the checkout. HOSTS_SUITE=trixie runs it on systemd 257.
#
# shellcheck shell=bash

units_run() { host_run h1 bash -ec "cd ~/site; $1"; }
units_write() { command install -D -m 644 /dev/stdin "$(host_disk h1)/root/site/$1"; }

# units_unit SERVICE NAME LINE...: write the template of a unit of a service.
units_unit() { printf '%s\n' "${@:3}" | units_write "services/$1/files/etc/systemd/system/$2.j2"; }

# units_daemon SERVICE NAME LINE...: the same for a process that has the version in its environment.
units_daemon() {
  units_unit "$1" "$2" '[Service]' 'Environment=VERSION={{ version }}' 'ExecStart=/bin/sleep infinity' "${@:3}"
}

# units_service NAME SETTING...: write the settings of a service without a hold.
units_service() { printf '%s\n' 'healthy-for: 0' "${@:2}" | units_write "services/$1/service.yaml"; }

# units_apply STATUS SERVICE VERSION: apply a site with only this service, and print the output.
units_apply() {
  printf '%s\n' 'name: production' 'allow: [unlisted-service]' "members: {h1: $(host_address h1)}" \
    "groups: {one: {hosts: [h1], services: [$2], vars: {version: $3}}}" | units_write site.yaml
  print_failure "$1" units_run 'etcdctl apply .'
}

# units_cycle SERVICE CHECK: bring a service to version 2, and fail version 3 after its units have started.
# CHECK VERSION must pass each time.
units_cycle() {
  local version
  echo "after-start: test {{ version }} != 3" >>"$(host_disk h1)/root/site/services/$1/service.yaml"
  for version in 1 2; do
    units_apply 0 "$1" "$version" >/dev/null
    "$2" "$version"
  done

  says "$(units_apply 5 "$1" 3)" 'was undone' 'after-start. failed on h1'
  "$2" 2
  print_failure 0 units_run 'etcdctl status .' >/dev/null
}

units_print_pid() { print_property h1 "$1" MainPID; }
units_print_version() { host_run h1 "tr '\0' '\n' </proc/$(units_print_pid "$1")/environ | sed -n 's/^VERSION=//p'"; }
units_print_ports() { host_run h1 "ss -Hltn 'sport >= 9000 and sport < 9100' | grep -o ':90[0-9]*' | sort | xargs"; }

case_units() {
  boot_new h1
  install h1
  host_run h1 'etcdctl init /root/site; rm -r /root/site/services/*' >/dev/null
  printf '%s\n' 'name: production' "members: {h1: $(host_address h1)}" 'groups: {one: {hosts: [h1]}}' | units_write site.yaml
  print_failure 0 units_run 'etcdctl site user-data h1 | etcd-cloudinit --join -; etcdctl site login' >/dev/null
}

units_check_kinds() {
  is "$1" units_print_version app
  is "$1" units_print_version worker
  is ":900$1" units_print_ports
  is "${1}000" print_property h1 app.slice TasksMax
  says "$(print_property h1 job.timer TimersCalendar)" "0$1:00:00"
  says "$(host_run h1 findmnt -n /srv/data)" "size=$(($1 * 1024))k"
  is "Version $1" print_property h1 app.target Description

  host_run h1 "rm -f /srv/done; touch /srv/flag-$1"
  within 30 host_run h1 test -e /srv/done
  is enabled host_run h1 systemctl is-enabled app.target
}

# Containers cannot have automount or swap units.
scenario_units_kinds() {
  local wanted=('[Install]' WantedBy=multi-user.target)
  units_service kinds 'restart: [srv-data.mount, app.socket, app, worker, job.timer, flag.path, app.target]'
  units_unit kinds srv-data.mount '[Mount]' What=tmpfs Where=/srv/data Type=tmpfs 'Options=size={{ version }}m' "${wanted[@]}"
  units_unit kinds app.socket '[Socket]' 'ListenStream=900{{ version }}' "${wanted[@]}"
  units_daemon kinds app.service Slice=app.slice "${wanted[@]}"
  units_unit kinds app.slice '[Slice]' 'TasksMax={{ version }}000'
  units_daemon kinds worker.service '[Unit]' PartOf=app.service "${wanted[@]}"
  units_unit kinds job.timer '[Timer]' 'OnCalendar=0{{ version }}:00' "${wanted[@]}"
  units_unit kinds job.service '[Service]' Type=oneshot ExecStart=/bin/true
  units_unit kinds flag.path '[Path]' 'PathExists=/srv/flag-{{ version }}' "${wanted[@]}"
  units_unit kinds flag.service '[Service]' Type=oneshot 'ExecStart=/bin/mv /srv/flag-{{ version }} /srv/done'
  units_unit kinds app.target '[Unit]' 'Description=Version {{ version }}' "${wanted[@]}"
  units_cycle kinds units_check_kinds
}

# The second unit logs the cause of a failed health check, and keeps running.
scenario_units_journals() {
  units_service journals 'restart: [front, back]' 'health: test {{ version }} = 1' 'health-timeout: 10'
  units_daemon journals front.service '[Install]' WantedBy=multi-user.target
  units_unit journals back.service '[Service]' 'ExecStart=/bin/sh -c "expr {{ version }} + 7000; exec sleep infinity"' \
    '[Install]' WantedBy=multi-user.target
  units_apply 0 journals 1 >/dev/null
  says "$(units_apply 5 journals 2)" 'journal of front' 'journal of back' '[|] 7002'
}

units_check_unlisted() {
  is "$1" units_print_version helper
  is "$1" units_print_version part@a
  is ":901$1" units_print_ports
}

scenario_units_unlisted() { # optional
  local before
  units_service unlisted 'restart: api'
  units_unit unlisted api.service '[Unit]' Requires=api.socket 'Wants=helper.service part@a.service api-job.timer' \
    '[Service]' 'ExecStart=/bin/sleep infinity' '[Install]' WantedBy=multi-user.target
  units_unit unlisted api.socket '[Socket]' 'ListenStream=901{{ version }}'
  units_daemon unlisted helper.service
  units_daemon unlisted part@.service '[Unit]' PartOf=api.service
  units_unit unlisted api-job.timer '[Timer]' OnActiveSec=1ms AccuracySec=1ms
  units_daemon unlisted api-job.service Type=oneshot
  units_unit unlisted dbus.service.d/site.conf '[Service]' 'Environment=VERSION={{ version }}'

  before=$(units_print_pid dbus)
  units_cycle unlisted units_check_unlisted
  is 1 units_print_version api-job
  is "$before" units_print_pid dbus
  says "$(units_apply 0 unlisted 4)" 'dbus is not restarted' 'restart helper'

  # A failed part makes the service unhealthy, and the next turn brings it back.
  host_run h1 systemctl kill --signal=KILL part@a
  within 30 units_run '! etcdctl status .'
  units_apply 0 unlisted 5 >/dev/null
  units_check_unlisted 5
}

units_check_alias() { within 30 host_run h1 "ss -Hltn 'sport = 220$1' | grep -q ."; }

scenario_units_alias() { # optional
  local before
  units_service alias 'reload: sshd'
  echo 'Port 220{{ version }}' | units_write services/alias/files/etc/ssh/sshd_config.d/site.conf.j2
  before=$(units_print_pid ssh)
  units_cycle alias units_check_alias
  is "$before" units_print_pid ssh

  # A reload would not apply a drop-in.
  units_unit alias ssh.service.d/site.conf '[Service]' 'Environment=VERSION={{ version }}'
  units_apply 0 alias 4 >/dev/null
  [ "$(units_print_pid ssh)" != "$before" ] || fail "sshd has not restarted"
}

# A second service asks for the reload of a unit, which only the host knows to lack ExecReload.
scenario_units_cannot_reload() { # optional
  local before said
  units_service server 'restart: server'
  units_unit server server.service '[Service]' 'ExecStart=/bin/sleep infinity' '[Install]' WantedBy=multi-user.target
  units_apply 0 server 1 >/dev/null

  units_service roles 'reload: server'
  echo '{{ version }}' | units_write services/roles/files/etc/roles.j2
  before=$(units_print_pid server)
  says "$(units_apply 0 'server, roles' 1)" '[?] restart server' 'server cannot reload'
  [ "$(units_print_pid server)" != "$before" ] || fail "the unit has not restarted"

  units_unit server server.service.d/reload.conf '[Service]' ExecReload=/bin/true
  units_apply 0 'server, roles' 1 >/dev/null
  before=$(units_print_pid server)
  said=$(units_apply 0 'server, roles' 2)
  says "$said" '  reload server'
  [[ $said != *'cannot reload'* ]] || fail "the plan still warns: $said"
  is "$before" units_print_pid server
  units_apply 0 '' 1 >/dev/null
}

# Both users of a unit leave together. The `check` of one stops the unit just before its last reload, as the other may.
scenario_units_shared_retirement() { # optional
  units_service owner 'restart: shared'
  units_daemon owner shared.service ExecReload=/bin/true '[Install]' WantedBy=multi-user.target
  units_service guest 'reload: shared' 'after: [owner]' 'check: test -e /etc/guest || systemctl stop shared'
  echo text | units_write services/guest/files/etc/guest
  units_apply 0 'owner, guest' 1 >/dev/null

  units_apply 0 '' 1 >/dev/null
  is not-found print_property h1 shared LoadState
  host_run h1 '! journalctl --unit etcd-hooks | grep "guest.*may still use"'
}

# The last reload of a leaving service kills the unit that it shares, which is then slow to stop.
scenario_units_fatal_retirement() { # optional
  units_service keeper 'restart: fragile'
  # shellcheck disable=SC2016 # A variable of systemd.
  units_daemon keeper fragile.service 'ExecReload=/bin/sh -c "test -e /etc/needed || { kill -KILL $MAINPID; sleep 1; exit 1; }"' \
    'ExecStopPost=/bin/sleep 5' '[Install]' WantedBy=multi-user.target
  units_service needed 'reload: fragile' 'after: [keeper]'
  echo text | units_write services/needed/files/etc/needed
  units_apply 0 'keeper, needed' 1 >/dev/null

  says "$(units_apply 5 keeper 1)" 'needed.*(fail|rolled back)'
  host_run h1 test -e /etc/needed

  host_run h1 systemctl restart fragile
  units_daemon keeper fragile.service ExecReload=/bin/true '[Install]' WantedBy=multi-user.target
  units_apply 0 'keeper, needed' 1 >/dev/null
  units_apply 0 '' 1 >/dev/null
}

# The recipe of docs/sites/deploy.md: `prepare` reads the file that an earlier service writes in the same apply.
scenario_units_download_token() { # optional
  local version
  units_service token
  echo '{{ version }}' | units_write services/token/files/etc/release.header.j2
  units_service download 'after: [token]' 'prepare: grep -x {{ version }} /etc/release.header >>/srv/downloads'

  for version in 1 2; do units_apply 0 'download, token' "$version" >/dev/null; done
  is '1 2' host_run h1 'xargs </srv/downloads'
  units_apply 0 '' 1 >/dev/null
}

units_check_generated() { is "$1" units_print_version box; }

# The generator stands for Podman's, which the case `stack` runs.
scenario_units_generated() { # optional
  command install -D /dev/stdin "$(host_disk h1)/etc/systemd/system-generators/box" <<'END'
#!/bin/sh
source=/etc/containers/systemd/box.container
[ ! -e $source ] || printf '%s\n' '[Unit]' SourcePath=$source '[Service]' "$(grep ^Environment= $source)" 'ExecStart=/bin/sleep infinity' >"$1/box.service"
END
  units_service generated 'restart: box'
  printf '%s\n' '[Container]' 'Environment=VERSION={{ version }}' | units_write services/generated/files/etc/containers/systemd/box.container.j2
  units_cycle generated units_check_generated

  units_apply 0 '' 2 >/dev/null
  is inactive print_property h1 box ActiveState
}

scenario_units_limits() { # optional
  # The hook service's sandbox forbids a new namespace, and the announcer's forbids writing to /etc.
  units_service limits 'restart: slow' 'timeout: 2' 'health: unshare --mount touch /etc/checked'
  units_daemon limits slow.service 'ExecStop=/bin/sleep 6' TimeoutStopSec=60 '[Install]' WantedBy=multi-user.target

  units_apply 0 limits 1 >/dev/null
  units_apply 0 limits 2 >/dev/null
  is 2 units_print_version slow
  host_run h1 rm /etc/checked
  within 30 host_run h1 test -e /etc/checked
}

# From systemd 254 on, a start request ends the pause of RestartSec, so the announcer must not make one.
scenario_units_crashes() { # optional
  units_service crashes 'restart: flaky'
  units_daemon crashes flaky.service 'ExecStartPre=/bin/sh -c "sleep 0.2; test ! -e /srv/outage"' Restart=always RestartSec=3 \
    '[Install]' WantedBy=multi-user.target
  units_apply 0 crashes 1 >/dev/null

  host_run h1 'touch /srv/outage; systemctl kill --signal=KILL flaky'
  within 60 host_run h1 'systemctl show -P NRestarts flaky | grep -x "[6-9]" || systemctl is-failed flaky'
  host_run h1 rm /srv/outage
  within 30 units_run 'etcdctl status .'

  host_reboot h1
  within 60 units_run 'etcdctl status .'
  units_apply 0 '' 1 >/dev/null
  is '' host_run h1 "systemctl list-units --no-legend --state=active 'etcd-announce@*'; find /etc/systemd -name 'etcd-announce@*'"
}

# systemd restarts the worker within 0.1 s, so hardly any health check finds it down.
scenario_units_worker_crashes() { # optional
  printf '%s\n' 'restart: [web, worker]' | units_write services/pair/service.yaml
  units_daemon pair web.service '[Install]' WantedBy=multi-user.target
  units_unit pair worker.service '[Service]' Restart=always \
    'ExecStart=/bin/sh -c "sleep 4; until test {{ version }} = 2 -o -e /srv/outage; do sleep 1; done; exit 1"' \
    '[Install]' WantedBy=multi-user.target
  units_apply 0 pair 1 >/dev/null
  says "$(units_apply 5 pair 2)" 'was undone' 'worker.service is not active'
  is 1 units_print_version web

  host_run h1 touch /srv/outage
  within 60 host_run h1 'systemctl show -P NRestarts worker | grep -x "[5-9]"'
  print_failure 5 units_run 'etcdctl status .' >/dev/null
  units_apply 5 pair 1 >/dev/null

  host_run h1 rm /srv/outage
  within 60 units_run 'etcdctl status .'
  units_apply 0 '' 1 >/dev/null
}

# The mocks of systemd must agree with these recordings. With UPDATE_RECORDING=1, this writes the one of the host's version.
scenario_units_recording() { # optional
  local recording shown
  recording=tests/data/systemd/$(host_run h1 systemctl --version | awk 'NR == 1 { print $2 }').txt
  shown=$(host_run h1 sh -s "$(cat tests/data/systemd/properties)" <tests/fixture/systemd/sample)
  [ -z "${UPDATE_RECORDING-}" ] || echo "$shown" >"$recording"
  diff "$recording" - <<<"$shown"
}
