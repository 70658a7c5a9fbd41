# Scenarios of the case `site`: changes while something else is broken. Each leaves both backends serving.
#
# shellcheck shell=bash

# site_remembers HOST:HEALTH...: whether the cluster remembers exactly these instances of a redundant service.
# An instance that is not known to be redundant has the suffix `:alone`.
site_remembers() {
  local found
  found=$(host_run h3 etcdctl -o json rollout status | python3 -c '
import json, sys
for instance in json.load(sys.stdin).get("instances", []):
    print(instance["host"] + ":" + instance["health"] + ("" if instance["isRedundant"] else ":alone"))' | xargs)
  echo "instances: $found"
  [ "$found" = "$*" ]
}

site_wait_until_redundant() { within 90 site_remembers h4:healthy h5:healthy; }

# site_add_drop_in HOST UNIT SETTING...: override settings of a service.
site_add_drop_in() {
  printf '%s\n' '[Service]' "${@:3}" | host_run "$1" install -D -m 644 /dev/stdin "/run/systemd/system/$2.service.d/fault.conf"
  host_run "$1" systemctl daemon-reload
}

site_remove_drop_in() { host_run "$1" "rm /run/systemd/system/$2.service.d/fault.conf && systemctl daemon-reload"; }

# site_check_one_restart_each: check that each backend has restarted once, and never both together.
site_check_one_restart_each() {
  local first second
  first=$(site_first_down)
  second=$(site_other "$first")
  is "$first down $first up $second down $second up" xargs -a "$(site_log)"
}

# A change and a reboot of the last healthy backend wait until the dead one is back.
scenario_site_dead_backend() {
  local applying new=new$RANDOM
  site_wait_until_redundant
  host_crash h5
  within 60 site_remembers h4:healthy h5:silent
  within 60 fleet_serves h4
  site_start_load

  site_greet "$new"
  site_apply >/dev/null &
  applying=$!
  within 60 site_doctor_finds 'h4 waits: h5 is silent.*takes down the last healthy instance'

  host_run h4 'touch /run/before-reboot; systemd-run --quiet --no-block --unit planned-reboot etcdctl reboot'
  within 60 site_doctor_finds 'reboot.*h5 is silent'
  is "" cat "$(site_log)"

  host_start h5
  wait "$applying"
  within 240 site_has_rebooted h4
  within 120 reboot_is_free
  site_check_no_outage "$new"
  is 1 site_count_down
}

# A reload of nginx takes twice as long as the stop delay.
scenario_site_slow_balancer() { # optional
  local new=new$RANDOM
  site_add_drop_in h6 nginx ExecReload= 'ExecReload=sleep 6' 'ExecReload=nginx -s reload'
  site_start_load

  site_greet "$new"
  site_apply >/dev/null
  site_check_one_restart_each

  # Outside a turn, only the announcer's own stop delays the service.
  host_run h4 systemctl restart web
  site_remove_drop_in h6 nginx
  site_check_no_outage "$new"
}

# site_has_postponed_turn SINCE: whether a backend has given its turn back because of nginx.
site_has_postponed_turn() {
  local host
  for host in h4 h5; do host_run "$host" journalctl -u etcd-hooks --since "@$1"; done | grep 'postponed: .*nginx on h6'
}

# A file that nginx.conf includes is invalid. That shows only when a backend withdraws, and the hook runs its check.
scenario_site_failing_balancer() { # optional
  local started=$EPOCHSECONDS invalid applying new=new$RANDOM
  invalid=$(host_disk h6)/etc/nginx/conf.d/invalid.conf
  site_wait_until_redundant
  echo 'no_such_directive;' >"$invalid"
  site_start_load

  says "$(print_failure 4 host_run h1 etcdctl host drain h4)" 'nginx on h6'
  host_run h1 etcdctl host resume h4 >/dev/null
  site_wait_until_redundant
  within 60 host_run h6 etcdctl hook status

  site_greet "$new"
  site_apply >/dev/null &
  applying=$!
  within 90 site_has_postponed_turn "$started"
  within 120 site_doctor_finds 'nginx on h6'
  is "" cat "$(site_log)"

  rm "$invalid"
  wait "$applying"
  site_check_no_outage "$new"
  site_check_one_restart_each
}

# The quorum is lost during a turn, for three times the hook's verify-timeout.
scenario_site_lost_quorum() {
  local host applying new=new$RANDOM
  site_start_load
  site_hold
  site_greet "$new"
  site_apply --undo-on-failure >/dev/null &
  applying=$!
  within 60 site_has_events down 1

  for host in h1 h2; do host_cut "$host"; done
  site_proceed
  sleep 45
  for host in h1 h2; do host_heal "$host"; done

  wait "$applying"
  site_check_no_outage "$new"
  site_check_one_restart_each
}

# Without verify and Restart=, only the announcer shows that the service has exited. Requests may fail while it is announced.
scenario_site_early_exit() {
  local host before said
  before=$(site_page)
  for host in h4 h5; do site_add_drop_in "$host" web Restart=no; done
  site_edit_hook /^verify:/d
  site_start_load

  host_run h1 etcdctl set /config/web/greeting brief >/dev/null
  said=$(print_failure 5 host_run h2 etcdctl rollout wait /config/web --timeout 240s)
  within 60 site_has_hooks "rolled back" 1
  site_apply >/dev/null
  site_check_one_failed "$said" "$before"

  for host in h4 h5; do site_remove_drop_in "$host" web; done
  site_restore_hook
}

# One service crashes, and the other is drained and stopped. The failing hook of nginx does not block the change that starts both.
scenario_site_no_backend() {
  local said new=new$RANDOM
  site_wait_until_redundant
  site_add_drop_in h5 web Restart=no
  host_run h5 systemctl kill -s KILL web
  within 60 site_remembers h4:healthy h5:failed
  within 60 fleet_serves h4

  said=$(print_failure 4 host_run h1 etcdctl host drain h4)
  says "$said" 'last healthy instance'
  print_failure 0 host_run h1 etcdctl host drain h4 --force >/dev/null
  within 60 site_keeps_last_list
  fleet_serves h4 || fail "nginx has dropped its last backend"
  host_run h1 etcdctl host resume h4 >/dev/null
  within 60 site_remembers h4:healthy h5:failed

  # The cluster forgets the stopped instance, and still remembers the one that crashed earlier.
  host_run h4 systemctl stop web
  within 60 site_remembers h5:failed
  within 60 site_keeps_last_list

  site_remove_drop_in h5 web
  site_greet "$new"
  site_apply >/dev/null
  within 60 site_serves "$new" h4 h5
}
