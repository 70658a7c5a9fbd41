# Cases of tests/system/run: the example of cloud-config/fleet.md. h1 to h3 are members, h4 and h5 workers, h6 the load balancer.
#
# shellcheck shell=bash

# fleet_serves HOST...: whether nginx has exactly these backends, and gets responses from all of them.
fleet_serves() {
  local host configured responses
  configured=$(sed -n 's/^ *server \(.*\):8080;/\1/p' "$(host_disk h6)/etc/nginx/nginx.conf" | sort)
  [ "$configured" = "$(for host; do host_address "$host"; done)" ] || { echo "backends: $configured"; return 1; }
  responses=$(host_run h6 curl -s -m 3 "http://127.0.0.1/?[1-${FLEET_REQUESTS:-4}]" | grep -oP '^h[0-9]|<title>\K50[0-9]' | sort -u | xargs)
  [ "$responses" = "$*" ]
}

# The hosts share this folder. The job locks the file `job` in it, and logs its start or an overlap to `log`.
fleet_shared() { echo "$HOSTS_STATE/h6/shared"; }
fleet_job_host() { tail -n 1 "$(fleet_shared)/log"; }
fleet_job_runs_on() { [ "$(fleet_job_host)" = "$1" ] && host_run "$1" pgrep -fx 'sleep infinity' >/dev/null; }

# fleet_make_disks COMMANDS NAME...: create the six disks, with the user-data of these names that the commands make.
fleet_make_disks() {
  local number=0 role work
  HOSTS_BASE=$(hosts_cloud_base)
  export HOSTS_BASE
  for role in 1 2 3 4 5 6; do install_on_disk "h$role"; done
  work=$(host_disk h1)/root/fleet
  HOME=/root chroot "$(host_disk h1)" sh -ec "$(guide_text example/copy)"
  sed -i "s/10\.0\.0\./$HOSTS_NET.1/g
    s,exec sleep infinity,exec 9>/shared/job >>/shared/log; flock -n 9 || echo overlap; hostname; &," "$work"/{fleet-*.yaml,fleet-keys/job/job.sh.j2}
  chroot "$(host_disk h1)" sh -ec "cd /root/fleet; $1" >/dev/null
  mkdir "$(fleet_shared)"
  for role in "${@:2}"; do
    number=$((number + 1))
    rm "$(host_disk "h$number")/etc/credstore/etcd.peer-secret"
    seed "h$number" <"$work/$role.user-data"
    [ "$role" != worker ] || mount --bind --mkdir "$(fleet_shared)" "$(host_disk "h$number")/shared"
  done
}

# fleet_has_groups HOST...: whether these hosts have told every member from which prefixes they take hooks.
fleet_has_groups() {
  local host member
  for host; do
    for member in h1 h2 h3; do host_run "$member" etcdctl host show "$host" | grep /hooks/ || return 1; done
  done
}

# fleet_check_rights: check that the load balancer may only read, and a guest nothing.
fleet_check_rights() {
  host_run h6 'etcdctl ls /services/web && etcdctl hook status && curl -fsS http://127.0.0.1/' >/dev/null
  is 401 host_run h4 curl -s -o /dev/null -w '%{http_code}' http://127.0.0.1:4001/v2/keys/services/web
  if host_run h6 etcdctl set /services/web/x 127.0.0.1:1 2>/dev/null; then fail "the load balancer may write"; fi
}

case_fleet_pki() {
  local host
  fleet_make_disks "$(print_block cloud-config/fleet.md "With your own PKI" 1)" n1 n2 n3 worker worker balancer
  for host in h1 h2 h3; do host_start "$host"; done
  for host in h1 h2 h3; do within 120 has_voters "$host" 3; done
  host_run h1 "set -e; cd /root/fleet; $(print_block cloud-config/fleet.md "With your own PKI" 2)" >/dev/null
  for host in h4 h6; do host_start "$host"; done
  within 120 fleet_serves h4
  within 30 fleet_job_runs_on h4
  host_run h4 "curl -sk https://$(host_address h1):4001/version" && fail "a client without a certificate was served"
  fleet_check_rights
}
