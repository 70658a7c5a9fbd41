# Scenarios of the case `site`: its protection, and the failures of cloud-config/fleet.md. Each leaves both backends serving.
#
# shellcheck shell=bash

# site_check_hidden HOST FILE: check that a secret is not in the journal, or in a file that all users can read.
site_check_hidden() {
  is 600 host_run "$1" stat -c %a "$2"
  is "" host_run "$1" "journalctl -o export | grep -aFf $2
    find /etc /run /var/lib/etcd* /var/log -type f -perm -o=r -exec grep -lsFf $2 {} +; true"
}

scenario_site_rights() {
  local denied
  grep -E '^(2..|404) ' "$HOSTS_STATE/h1/polls" && fail "an anonymous client was served"
  host_run h1 etcdctl get /open 2>/dev/null && fail "an anonymous client has written"
  is "alice root ci ci h4 worker h5 worker h6 balancer" host_run h1 "etcdctl host list --enrolled | awk 'NR > 1 { print \$1, \$2 }' | xargs"
  fleet_check_rights
  print_failure 4 host_run h5 etcdctl set /services/web/h4 127.0.0.1:1 >/dev/null
  print_failure 4 host_run h6 etcdctl get /secrets/web/password >/dev/null
  for denied in 'set /config/other 1' 'set /services/web/ci 127.0.0.1:1' 'get /secrets/web/password' 'host drain h4'; do
    print_failure 4 site_ci "etcdctl $denied" >/dev/null
  done
  for denied in /hooks/workers/{web,new} /system/workers/web/{web.service,announce.conf,vars.yml} /system/balancer/nginx.conf; do
    print_failure 4 site_ci "etcdctl set $denied text" >/dev/null
    print_failure 4 host_run h4 etcdctl set "$denied" text >/dev/null
  done
  is "" site_ci 'etcdctl diff workers.yaml'
  is "$(host_run h1 etcdctl get /secrets/web/password)" host_run h4 cat /etc/web.password
  site_check_hidden h1 /etc/credstore/etcd.peer-secret
  site_check_hidden h4 /etc/credstore/etcd.join-token
  site_check_hidden h4 /etc/web.password
}

# The key of a lost laptop stays refused when a new laptop has its name.
scenario_site_lost_laptop() {
  host_run h6 'cd; cp -rT fleet/alice fleet/thief; sed s/alice/thief/g alice.env >thief.env'
  site_as thief 'etcdctl get /secrets/web/password' >/dev/null
  guide h1 access/revoke >/dev/null
  guide h6 example/laptop >/dev/null
  site_as alice 'etcdctl get /secrets/web/password' >/dev/null
  says "$(print_failure 2 site_as thief 'etcdctl get /secrets/web/password')" 'access is refused'
}

scenario_site_maintenance() {
  local host id lock=/coreos.com/updateengine/rebootlock
  # The lock as a host leaves it that does not come back.
  id=$(host_run h4 cat /etc/machine-id)
  host_run h4 etcdctl set "$lock/hosts/$id" '{"name":"h4","worker":true}' >/dev/null
  host_run h4 etcdctl set "$lock/semaphore" "{\"semaphore\":0,\"max\":1,\"holders\":[\"$id\"]}" >/dev/null
  site_guide alice hosts/release h3=h4 >/dev/null
  within 10 reboot_is_free
  is_active h1 etcd-backup.timer
  for host in h1 h4; do
    host_run "$host" etcd -check
    is_active "$host" etcd-reboot.path
    says "$(host_run "$host" systemctl show -P Environment etcd-reboot)" 'Thu 04:00'
  done
}

# site_follow_job: wait until the job runs, set `first` to its host and `second` to the other, and begin its log again.
site_follow_job() {
  within 60 eval 'fleet_job_runs_on h4 || fleet_job_runs_on h5'
  grep overlap "$(fleet_shared)/log" && fail "the job has run twice at once"
  first=$(fleet_job_host)
  second=$(site_other "$first")
  echo "$first" >"$(fleet_shared)/log"
}

# site_find_leader: set `leader` to its host.
site_find_leader() {
  for leader in h1 h2 h3; do
    [[ $(print_property "$leader" etcd StatusText) != "leader of"* ]] || return 0
  done
  return 1
}

scenario_site_crashed_leader() {
  site_follow_job
  site_start_load
  within 10 site_find_leader
  # As in a power failure, its connections are not closed.
  host_cut "$leader"
  host_crash "$leader"
  # Longer than the TTL, so that the keys and the lock were renewed at the new leader.
  sleep 12
  # The load shares the round robin, so a few requests may all reach one backend.
  FLEET_REQUESTS=40 fleet_serves h4 h5 || fail "a backend was lost with the leader"
  fleet_job_runs_on "$first" || fail "the job was lost with the leader"
  within 30 guide "$second" services/waiting "h2=$first"
  guide "$first" services/stop production.shop=web shop=web "h3=$second" >/dev/null
  guide "$first" services/move
  within 40 fleet_serves "$second"
  within 40 fleet_job_runs_on "$second"
  guide "$first" services/start shop=web
  host_heal "$leader"
  host_start "$leader"
  within 120 has_voters "$leader" 3
  # The next scenario logs in.
  within 60 is_active "$leader" ssh
  site_check_no_outage ""
  is "$first $second" xargs -a "$(fleet_shared)/log"
}

site_empty_members() {
  local host
  for host in h1 h2 h3; do guide "$host" backup/empty; done
}

# The next cluster does not know the job's lock, so the guide has the reader wait until the job has stopped.
site_wait_until_job_stops() {
  local host
  for host in h4 h5; do within 30 host_run "$host" "! pgrep -fx 'sleep infinity'"; done
}

# site_check_boot_alone HOST PAGE: reboot a backend while no member runs, and check that it serves the page again.
site_check_boot_alone() {
  host_run "$1" 'touch /run/before-reboot; systemctl reboot' &>/dev/null || true
  within 120 site_has_rebooted "$1"
  within 60 host_run "$1" "curl -fsS http://127.0.0.1:8080/ | grep -Fx '$1 $2'"
  within 60 is_active "$1" multi-user.target
}

# All members are replaced by empty ones. A backend is rebooted without them, and the load balancer restarts its etcd.
scenario_site_disaster() {
  local host files page backup
  site_remove_second_hook
  files=$(site_print_files h4 h5)
  page=$(site_page)
  # After midnight, a daily backup could fail during the outage, which doctor would report.
  for host in h1 h2 h3; do host_run "$host" systemctl stop etcd-backup.timer; done
  host_run h1 etcdctl set /secrets/other/password kept >/dev/null
  guide h6 backup/save
  backup=etcd-20260131T040000Z.snap=$(host_run h6 'ls ~/etcd-backup | tail -n 1')
  site_guide alice backup/status "$backup" >/dev/null
  host_run h1 'etcdctl rm --recursive /secrets/other && rm /var/lib/etcd-backup/*.snap'
  site_guide alice backup/import "$backup" /config/app=/secrets/other >/dev/null
  is kept site_as alice 'etcdctl get --consistent /secrets/other/password'

  site_empty_members
  site_wait_until_job_stops
  site_check_boot_alone h4 "$page"
  for host in h1 h2 h3; do host_run "$host" systemctl start --no-block etcd; done
  host_run h6 systemctl restart --no-block etcd
  within 120 host_run h4 'systemctl show -P StatusText etcd-hooks | grep "^3 held (hooks-from: .*; job: .*; web: "'
  within 60 host_run h6 'journalctl -u etcd-hooks | grep -q "held: .* lacks 4 of the 5 keys"'
  within 60 site_has_hooks held 1
  says "$(print_failure 5 host_run h3 etcdctl doctor)" "h4: hook web: held"
  within 60 site_has_registrations 1
  site_browse h1 rollouts '#hosts-table' h4$'\n'held "0 of 1 host"
  within 60 site_serves "$page" h4 h5

  site_empty_members
  site_wait_until_job_stops
  guide h6 backup/upload "$backup"
  guide h1 backup/restore >/dev/null
  guide h6 backup/join
  within 120 site_has_hooks "up to date" 2
  within 60 site_serves "$page" h4 h5
  for host in h1 h2 h3; do host_run "$host" systemctl start etcd-backup.timer; done
  # doctor reports one slow write for up to 120 s.
  within 150 site_guide alice backup/check '4 hosts=6 hosts'
  is "$files" site_print_files h4 h5
  says "$(host_run h2 etcdctl history /config/web)" 'First configuration'
}

# The secret is replaced on all members, by reloads. Their user-data keeps the old one, so no later scenario may boot or empty a member.
scenario_site_new_secret() {
  local file=/etc/credstore/etcd.peer-secret old new secrets host client
  old=$(host_run h1 cat "$file")
  new=$(host_run h1 etcdctl secret new)
  site_start_load
  for secrets in "$old $new" "$new $old" "$new"; do
    for host in h1 h2 h3; do
      tr ' ' '\n' <<<"$secrets" | host_run "$host" "cat >$file; systemctl reload etcd"
    done
    for client in alice ci; do
      host_run h1 etcdctl host add "$client" --dir "/root/$client" >/dev/null
      cp -r "$(host_disk h1)/root/$client" "$(host_disk h6)/root/fleet"
      site_as "$client" 'etcdctl diff values.yaml'
    done
    within 60 host_run h1 "etcdctl doctor | grep -qF 'enrolled hosts (5) have every CA ($(wc -w <<<"$secrets"))'"
  done
  site_check_no_outage ""
}

# site_check_lost_worker LOSE RESTORE: check that nginx and the job leave a worker that is lost, and that it comes back.
site_check_lost_worker() {
  site_follow_job
  "$1" "$first"
  within 40 fleet_serves "$second"
  within 40 fleet_job_runs_on "$second"
  "$2" "$first"
  within 90 fleet_serves h4 h5
  is "$first $second" xargs -a "$(fleet_shared)/log"
}

scenario_site_crashed_worker() { site_check_lost_worker host_crash host_start; } # optional
scenario_site_cut_worker() { site_check_lost_worker host_cut host_heal; }
