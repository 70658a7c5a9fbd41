# Cases of tests/system/run: the example of docs/fleet.md. h1 to h3 are members, h4 and h5 workers, h6 the load balancer.
#
# shellcheck shell=bash

# fleet_serves HOST...: whether nginx has exactly these backends, and gets responses from all of them.
fleet_serves() {
  local host configured responses
  configured=$(sed -n 's/^ *server \(.*\):8080;/\1/p' "$(host_disk h6)/etc/nginx/nginx.conf" | sort)
  [ "$configured" = "$(for host; do host_address "$host"; done)" ] || { echo "backends: $configured"; return 1; }
  responses=$(host_run h6 curl -s -m 3 'http://127.0.0.1/?[1-4]' | grep -oE '^h[0-9]|50[0-9]' | sort -u | xargs)
  [ "$responses" = "${*:-502}" ]
}

# The hosts share this folder. The job locks the file `job` in it, and logs its start or an overlap to `log`.
fleet_shared() { echo "$HOSTS_STATE/h1/shared"; }
fleet_job_host() { tail -n 1 "$(fleet_shared)/log"; }
fleet_job_runs_on() { [ "$(fleet_job_host)" = "$1" ] && host_run "$1" pgrep -fx 'sleep infinity' >/dev/null; }

# fleet_make_disks COMMANDS NAME...: create the six disks, with the user-data of these names that the commands make.
fleet_make_disks() {
  local number=0 role file work
  HOSTS_BASE=$(hosts_cloud_base)
  export HOSTS_BASE
  for role in 1 2 3 4 5 6; do install_on_disk "h$role"; done
  work=$(host_disk h1)/root
  for file in cloud-config/fleet-*.yaml; do
    sed "s/10\.0\.0\./$HOSTS_NET.1/g
      s,exec sleep infinity,exec 9>/shared/job >>/shared/log; flock -n 9 || echo overlap; hostname; &," "$file" >"$work/${file##*/}"
  done
  chroot "$(host_disk h1)" sh -ec "cd /root; $1" >/dev/null
  mkdir "$(fleet_shared)"
  for role in "${@:2}"; do
    number=$((number + 1))
    rm "$(host_disk "h$number")/etc/credstore/etcd.peer-secret"
    seed "h$number" <"$work/$role.user-data"
    [ "$role" != worker ] || mount --bind --mkdir "$(fleet_shared)" "$(host_disk "h$number")/shared"
  done
}

# fleet_crash_leader: crash the host of the leader.
fleet_crash_leader() {
  local host
  for host in h1 h2 h3; do
    if [[ $(print_property "$host" etcd StatusText) = "leader of"* ]]; then
      host_crash "$host"
      return
    fi
  done
  return 1
}

# fleet_poll: try to write and to read at both ports of each member, without a certificate, and print each status.
fleet_poll() {
  local members
  members="{http,https}://{$(host_address h1),$(host_address h2),$(host_address h3)}:{4001,7001}/v2/keys/open"
  local try=(curl -skL --noproxy '*' -m 1 -o /dev/null -w '%{http_code} %{url}\n' "$members")
  while sleep 0.2; do
    "${try[@]}" -X PUT -d value=1 || true
    "${try[@]}" || true
  done
}

# fleet_check_rights: check the commands on the load balancer, and what guests and the load balancer may not do.
fleet_check_rights() {
  host_run h6 "set -e; $(print_block docs/fleet.md "Boot the hosts" 1)" >/dev/null
  is 401 host_run h4 curl -s -o /dev/null -w '%{http_code}' http://127.0.0.1:4001/v2/keys/services/web
  if host_run h6 etcdctl set /services/web/x 127.0.0.1:1 2>/dev/null; then fail "the load balancer may write"; fi
}

# fleet_check_hidden HOST CREDENTIAL: check that a credential is not in the journal, or in a file that all users can read.
fleet_check_hidden() {
  local file=/etc/credstore/$2
  is 600 host_run "$1" stat -c %a "$file"
  is "" host_run "$1" "journalctl -o export | grep -aFf $file
    find /etc /run /var/lib/etcd* /var/log -type f -perm -o=r -exec grep -lsFf $file {} +; true"
}

# fleet_replace_secret: replace the secret on all members, by reloads.
fleet_replace_secret() {
  local file=/etc/credstore/etcd.peer-secret old new secrets host
  old=$(host_run h1 cat "$file")
  new=$(host_run h1 etcdctl secret new)
  for secrets in "$old $new" "$new $old" "$new"; do
    for host in h1 h2 h3; do
      tr ' ' '\n' <<<"$secrets" | host_run "$host" "cat >$file; systemctl reload etcd"
    done
    within 60 host_run h1 "etcdctl doctor | grep -qF 'enrolled hosts (3) have every CA ($(wc -w <<<"$secrets"))'"
  done
}

case_fleet_pki() {
  local host
  fleet_make_disks "$(print_block docs/fleet.md "With your own PKI" 1)" n1 n2 n3 worker worker balancer
  for host in h1 h2 h3; do host_start "$host"; done
  for host in h1 h2 h3; do within 120 has_voters "$host" 3; done
  host_run h1 "set -e; cd /root; $(print_block docs/fleet.md "With your own PKI" 2)" >/dev/null
  for host in h4 h6; do host_start "$host"; done
  within 120 fleet_serves h4
  within 30 fleet_job_runs_on h4
  host_run h4 "curl -sk https://$(host_address h1):4001/version" && fail "a client without a certificate was served"
  fleet_check_rights
}

case_fleet() {
  local host first second poller polls=$HOSTS_STATE/h1/polls commands
  commands=$(print_block docs/fleet.md "Make the user-data" 1)
  is 2 grep -c . <<<"$commands"
  commands+=$'\n'$(print_block docs/fleet.md "Make the user-data" 2)
  fleet_make_disks "$commands" member member member worker worker balancer
  fleet_poll >"$polls" &
  poller=$!
  # shellcheck disable=SC2064 # The variable is local.
  trap "kill $poller" EXIT
  for host in h4 h5 h6; do host_start "$host"; done
  for host in h4 h5 h6; do
    within 120 host_run "$host" 'systemctl show -P StatusText etcd | grep -q "no member accepts this worker"'
  done
  for host in h1 h2 h3; do host_start "$host"; done
  within 120 fleet_serves h4 h5
  for host in h1 h2 h3; do
    within 120 has_voters "$host" 3
    within 30 grep -q "^403 https://$(host_address "$host"):4001/" "$polls"
  done
  kill "$poller"
  trap - EXIT
  grep -E '^(2..|404) ' "$polls" && fail "an anonymous client was served"
  host_run h1 etcdctl get /open 2>/dev/null && fail "an anonymous client has written"
  is "h4 worker h5 worker h6 worker" host_run h1 "etcdctl host list --enrolled | awk 'NR > 1 { print \$1, \$2 }' | xargs"
  fleet_check_rights
  host_run h5 etcdctl set /services/web/h4 127.0.0.1:1 2>/dev/null && fail "a worker has changed the service of another"
  fleet_check_hidden h1 etcd.peer-secret
  fleet_check_hidden h4 etcd.join-token
  fleet_replace_secret

  host_run h4 systemctl stop web
  within 30 fleet_serves h5
  host_run h4 systemctl start web
  within 30 fleet_serves h4 h5

  within 30 test -s "$(fleet_shared)/log"
  first=$(fleet_job_host)
  second=h$((9 - ${first#h}))
  host_crash "$first"
  within 40 fleet_serves "$second"
  within 40 fleet_job_runs_on "$second"
  host_start "$first"
  within 90 fleet_serves h4 h5

  host_cut "$second"
  within 40 fleet_serves "$first"
  within 40 fleet_job_runs_on "$first"
  host_heal "$second"
  within 60 fleet_serves h4 h5

  within 10 fleet_crash_leader
  # Longer than the TTL, so that the keys and the lock were renewed at the new leader.
  sleep 12
  fleet_serves h4 h5 || fail "a backend was lost with the leader"
  fleet_job_runs_on "$first" || fail "the job was lost with the leader"
  host_run "$first" systemctl stop web job
  within 40 fleet_serves "$second"
  within 40 fleet_job_runs_on "$second"
  host_run "$second" systemctl stop web
  within 30 fleet_serves
  host_run "$first" systemctl start web
  within 30 fleet_serves "$first"
  is "$first $second $first $second" xargs -a "$(fleet_shared)/log"
}
