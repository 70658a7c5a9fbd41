# Cases of tests/system/run: a change in the fleet of docs/fleet.md. h1 to h3 are members, h6 is the load balancer, and
# h4, h5 and h7 are backends with backend.yaml.
#
# shellcheck shell=bash

rollout_backends=(h4 h5 h7)

# rollout_make_disks: create the seven disks.
rollout_make_disks() {
  local host work
  # shellcheck disable=SC2016 # for the shell of the host
  fleet_make_disks 'umask 077; etcdctl secret new >fleet.secret
    sed "s/@SECRET@/$(cat fleet.secret)/; s, worker: {.*, worker: {read: [/config/*]\, write: [/services/web/*]}," \
      fleet-member.yaml >member.user-data
    for role in worker balancer; do etcdctl token new --secret-file fleet.secret --role $role >$role.token; done' member member member
  install_on_disk h7
  work=$(host_disk h1)/root
  sed "s/@TOKEN@/$(cat "$work/balancer.token")/" "$work/fleet-balancer.yaml" | seed h6
  for host in h6 "${rollout_backends[@]}"; do rm "$(host_disk "$host")/etc/credstore/etcd.peer-secret"; done
  for host in "${rollout_backends[@]}"; do
    sed "s/10\.0\.0\./$HOSTS_NET.1/g; s/@TOKEN@/$(cat "$work/worker.token")/" tests/system/backend.yaml | seed "$host"
    mount --bind --mkdir "$(fleet_shared)" "$(host_disk "$host")/shared"
  done
}

rollout_log() { echo "$(fleet_shared)/downtime"; }
rollout_has_events() { [ "$(grep -c " $1$" "$(rollout_log)")" = "$2" ]; }
rollout_has_hosts() { [ "$(host_run h1 etcdctl -o json rollout status | grep -o '"hasTurn"' | wc -l)" = "$1" ]; }

# rollout_list_hooks STATE: print the hosts whose hook reports this state, as h3 lists them. A note has the rollout's record.
rollout_list_hooks() { host_run h3 etcdctl host list | grep -P "(?<!rollout )app: $1" | cut -d ' ' -f 1; }
rollout_has_hooks() { [ "$(rollout_list_hooks "$1" | wc -l)" = "$2" ]; }

# rollout_serves RELEASE HOST...: whether nginx gets this release from exactly these backends.
rollout_serves() {
  fleet_serves "${@:2}" && [ "$(host_run h6 curl -s -m 3 'http://127.0.0.1/?[1-4]' | cut -d ' ' -f 2 | sort -u)" = "$1" ]
}

# rollout_count_down: print the largest number of backends that were down together.
rollout_count_down() { awk '{ down += $2 == "down" ? 1 : -1; if (down > most) most = down } END { print most + 0 }' "$(rollout_log)"; }

# rollout_begin KEY VALUE: empty the log, and change a key. No backend comes up again before rollout_proceed.
rollout_begin() {
  : >"$(rollout_log)"
  touch "$(fleet_shared)/hold"
  host_run h1 etcdctl set "/config/app/$1" "$2" >/dev/null
}

rollout_proceed() { rm "$(fleet_shared)/hold"; }

# rollout_list_others HOST: print the other backends.
rollout_list_others() { printf '%s\n' "${rollout_backends[@]}" | grep -vx "$1"; }

rollout_check_good_value() {
  local others
  rollout_begin release second
  within 60 rollout_has_events down 1
  within 60 rollout_has_hooks "waiting for its turn" 2
  mapfile -t others < <(rollout_list_others "$(cut -d ' ' -f 1 "$(rollout_log)")")
  within 60 rollout_serves first "${others[@]}"
  rollout_proceed
  host_run h2 etcdctl rollout wait /config/app --timeout 120s >/dev/null
  rollout_has_events up 3 || fail "rollout wait has not waited for all: $(xargs -a "$(rollout_log)")"
  is 1 rollout_count_down
  within 60 rollout_serves second "${rollout_backends[@]}"
}

rollout_check_bad_value() {
  local failed host said
  rollout_begin port 90000
  rollout_proceed
  said=$(host_run h2 etcdctl rollout wait /config/app --timeout 120s 2>&1) && fail "rollout wait has passed: $said"
  within 60 rollout_has_hooks "rolled back" 1
  within 60 rollout_has_hooks halted 2
  failed=$(head -n 1 "$(rollout_log)" | cut -d ' ' -f 1)
  grep -q "failed on $failed: " <<<"$said" || fail "rollout wait does not name $failed: $said"
  is "$failed" rollout_list_hooks "rolled back"
  said=$(host_run h3 etcdctl doctor 2>&1) && fail "doctor has passed: $said"
  grep -q "$failed: hook app: rolled back" <<<"$said" || fail "doctor does not name $failed: $said"
  host_run h1 etcdctl host add alice --role root --browser --dir /root/alice >/dev/null
  python3 tests/system/browse.py "$(host_disk h1)/root/alice" "https://$(host_address h1):4001/#rollouts" '#hosts-table' \
    "Halted by $failed" "$failed"$'\n'"rolled back" "0 of 3 hosts"
  within 60 rollout_serves second "${rollout_backends[@]}"
  is "$failed down $failed up" xargs -a "$(rollout_log)"
  for host in "${rollout_backends[@]}"; do is PORT=8080 grep PORT "$(host_disk "$host")/etc/app.conf"; done
  host_run h1 'etcdctl set /config/app/port 8080 && etcdctl rollout wait /config/app --timeout 120s' >/dev/null
}

# rollout_print_files: print what changes whenever the file of a backend is written.
rollout_print_files() {
  local host
  for host in "${rollout_backends[@]}"; do stat -c '%i %z' "$(host_disk "$host")/etc/app.conf"; done
}

rollout_empty_members() {
  local host
  for host in h1 h2 h3; do host_run "$host" "set -e; $(print_block docs/backup.md "Restore a cluster" 1)"; done
}

# All members are replaced by empty ones. A backend is rebooted, and the load balancer restarts its etcd.
rollout_check_disaster() {
  local host before said
  before=$(rollout_print_files)
  host_run h1 systemctl start etcd-backup
  host_run h4 systemctl -q add-wants multi-user.target web
  rollout_empty_members
  for host in h1 h2 h3; do host_run "$host" systemctl start --no-block etcd; done
  host_run h6 systemctl restart --no-block etcd
  host_reboot h4
  within 120 host_run h4 'systemctl show -P StatusText etcd-hooks | grep -q "^1 held (app: "'
  within 60 host_run h6 'journalctl -u etcd-hooks | grep -q "held: .* lacks 2 of the 3 keys"'
  within 60 rollout_has_hooks held 1
  said=$(host_run h3 etcdctl doctor 2>&1) && fail "doctor has passed: $said"
  grep -q "h4: hook app: held" <<<"$said" || fail "doctor does not name h4: $said"
  within 60 rollout_has_hosts 1
  host_run h1 etcdctl host add bob --role root --browser --dir /root/bob >/dev/null
  python3 tests/system/browse.py "$(host_disk h1)/root/bob" "https://$(host_address h1):4001/#rollouts" '#hosts-table' \
    h4$'\n'held "0 of 1 host"
  within 60 rollout_serves second "${rollout_backends[@]}"

  rollout_empty_members
  host_run h1 "set -e; $(print_block docs/backup.md "Restore a cluster" 2)" >/dev/null
  for host in h2 h3; do host_run "$host" systemctl start etcd; done
  within 120 rollout_has_hooks "up to date" 3
  within 60 rollout_serves second "${rollout_backends[@]}"
  is "$before" rollout_print_files
}

# The same change and the same measurement as for the good value, but all backends are down together.
rollout_check_without() {
  local host
  for host in "${rollout_backends[@]}"; do
    host_run "$host" 'sed -i "/^rollout:/d; /^ *at-once:/d" /etc/etcd/hooks.d/app.yaml'
  done
  within 60 rollout_has_hosts 0
  within 60 rollout_has_hooks "up to date" 3
  rollout_begin release third
  within 60 rollout_has_events down 3
  within 60 fleet_serves
  rollout_proceed
  within 60 rollout_has_events up 3
  is 3 rollout_count_down
}

case_rollout() {
  local host
  rollout_make_disks
  for host in h1 h2 h3 h4 h5 h6 h7; do host_start "$host"; done
  within 180 rollout_serves first "${rollout_backends[@]}"
  for host in h1 h2 h3; do within 120 has_voters "$host" 3; done
  within 60 rollout_has_hosts 3
  host_run h1 etcdctl rollout wait /config/app --timeout 60s >/dev/null
  rollout_check_good_value
  rollout_check_bad_value
  rollout_check_disaster
  rollout_check_without
}
