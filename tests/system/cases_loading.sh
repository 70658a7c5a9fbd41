# The case `loading` of tests/system/run: a change counts only once nginx, HAProxy, systemd and the cluster have accepted it.
# It boots the example of cloud-config/fleet.md with one member, h1. h4 and h5 are backends. h6 runs nginx, and HAProxy at port 81.
#
# shellcheck shell=bash

loading_admin() { host_run h1 bash -ec "cd /root/fleet/fleet-keys; $1"; }
loading_edit() { sed -i "$2" "$(host_disk h1)/root/fleet/fleet-keys/$1"; }

# loading_apply STATUS NAME: apply a keys file, check the exit status, and print the output.
loading_apply() { print_failure "$1" loading_admin "etcdctl apply $2.yaml --wait --undo-on-failure --timeout 180s"; }

# loading_reject NAME FILE SCRIPT PATTERN...: check that an edit with sed fails with these patterns, and is undone.
loading_reject() {
  local said
  loading_admin "cp $2 /root/good"
  loading_edit "$2" "$3"
  said=$(loading_apply 5 "$1")
  says "$said" 'was undone' "${@:4}"

  loading_admin "cp /root/good $2"
  is "" loading_admin "etcdctl diff $1.yaml"
}

# loading_serves HOST...: whether both balancers get their responses from exactly these backends.
loading_serves() {
  local port found
  for port in 80 81; do
    found=$(host_run h6 curl -s -m 5 "http://127.0.0.1:$port/?[1-4]" | cut -d ' ' -f 1 | sort -u | xargs)
    [ "$found" = "$*" ] || { echo "port $port: $found"; return 1; }
  done
}

# loading_check_following: check that both balancers follow a drain and its end.
loading_check_following() {
  within 60 host_run h6 etcdctl hook status
  host_run h1 etcdctl host drain h4 >/dev/null
  loading_serves h5
  host_run h1 etcdctl host resume h4 >/dev/null
  within 60 loading_serves h4 h5
}

# loading_print_haproxy_hook: print the hook of the manual, without the retries that would hide a failed request.
loading_print_haproxy_hook() {
  print_section docs/rollouts/balancers.md HAProxy | sed -n '/^key:/,/^wait:/p' | sed 's/bind :80/bind :81/; s/retries 3/retries 0/'
}

case_loading() {
  local host commands
  commands="sed -i -E '/peers: .*:7001|cluster-size/d; s/(peers: [^,]*),.*/\\1]/' fleet-*.yaml"
  commands+=$'\n'$(guide_text example/secret)$'\n'$(guide_text example/user-data)
  fleet_make_disks "$commands" member member member worker worker balancer
  echo 'proxy_next_upstream off;' >"$(host_disk h6)/etc/nginx/conf.d/no-retries.conf"
  for host in h1 h4 h5 h6; do host_start "$host"; done
  for host in h4 h5 h6; do within 240 host_run h1 "etcdctl host show $host | grep /hooks/"; done

  host_run h6 systemctl start haproxy
  loading_print_haproxy_hook | loading_admin 'cat >balancer/haproxy.yaml'
  loading_edit balancer.yaml '/hook.yaml/a\    haproxy: !file balancer/haproxy.yaml'
  loading_edit workers.yaml /job/d
  loading_admin 'echo "healthy-for: 0" >>web/hook.yaml
    etcdctl secret new | etcdctl set --secret /secrets/web/password
    etcdctl apply values.yaml' >/dev/null
  loading_apply 0 workers >/dev/null
  loading_apply 0 balancer >/dev/null
  within 60 loading_serves h4 h5
}

# Both files pass their checks, and both `systemctl reload` commands exit with 0.
scenario_loading_rejected_reload() {
  loading_reject balancer balancer/vars.yml 's/port: 80/port: "127.0.0.1:80"/' 'nginx has rejected the reload' 'Address already in use'
  loading_reject balancer balancer/haproxy.yaml 's/bind :81/bind :22/' 'haproxy has rejected the reload' 'cannot bind socket'

  # The balancers go on following, even beside backends that would fail their checks.
  loading_admin 'etcdctl set /services/web/typo 127.0.0.256:80; etcdctl set /services/web/lost web7.invalid:8080' >/dev/null
  loading_check_following
  says "$(host_run h1 etcdctl host show h6)" /services/web/typo /services/web/lost

  host_run h6 "echo $(host_address h5) web7.invalid >>/etc/hosts"
  within 60 host_run h6 'grep web7 /etc/nginx/nginx.conf && grep web7 /etc/haproxy/haproxy.cfg'
  loading_admin 'etcdctl rm /services/web/typo; etcdctl rm /services/web/lost' >/dev/null
}

scenario_loading_absent_agent() { # optional
  local port applying loads=() new=new$RANDOM
  for port in 80 81; do
    python3 tests/system/load.py "$(host_address h6):$port" >"$HOSTS_STATE/h6/requests-$port" &
    loads+=($!)
  done

  # Stop the agent once the first backend has left, so that it misses that backend's return and the other's withdrawal.
  loading_edit values.yaml "s/greeting: .*/greeting: $new/"
  loading_apply 0 values >/dev/null &
  applying=$!
  within 60 eval 'loading_serves h4 || loading_serves h5'
  host_run h6 systemctl stop etcd-hooks
  sleep 30
  host_run h6 systemctl start etcd-hooks
  wait "$applying"

  for port in 80 81; do
    within 30 grep -q "h4 says $new" "$HOSTS_STATE/h6/requests-$port"
    within 30 grep -q "h5 says $new" "$HOSTS_STATE/h6/requests-$port"
    site_check_load "$HOSTS_STATE/h6/requests-$port"
  done
  kill "${loads[@]}"
}

# With only `restart`, systemd would start the service from its cached unit.
scenario_loading_changed_unit() {
  local host
  loading_admin 'cp web/hook.yaml /root/hook.yaml'
  loading_edit web/hook.yaml 's/^command: .*/command: systemctl restart web/'
  loading_edit web/web.service.j2 's,^ExecStart=/opt/bin/web,&b,'
  says "$(loading_apply 5 workers)" 'was undone' /opt/bin/webb

  loading_admin 'cp /root/hook.yaml web'
  loading_edit web/web.service.j2 s/webb/web/
  within 60 loading_serves h4 h5
  for host in h4 h5; do is no print_property "$host" web NeedDaemonReload; done
}

# The guide's new service, without its grant and without `verify`.
scenario_loading_refused_announcement() {
  local addition='/hook.yaml/a\    api: !file api/hook.yaml
    /vars.yml/a\    api/vars.yml: !file api/vars.yml'
  loading_admin 'mkdir -p api; echo "port: 8081" >api/vars.yml'
  GUIDE_SETUP='cd /root/fleet/fleet-keys' guide h1 hooks/api-hook
  loading_edit api/hook.yaml /^verify:/d

  # Each undo leaves the files on one host, so a later attempt has no command to run there.
  for _ in 1 2 3; do
    loading_reject workers workers.yaml "$addition" "role grant ROLE --path '/services/api/[$][{]host[}]' --readwrite"
  done
}

# systemd queues the start of etcd behind the announcer's stop. The announcer can remove its key only if etcd starts first.
scenario_loading_queued_daemon() {
  local run
  run=$(print_property h4 etcd-announce@web InvocationID)
  host_run h4 'systemctl stop etcd && systemctl restart --no-block web && systemctl start etcd'

  within 30 host_run h4 "journalctl _SYSTEMD_INVOCATION_ID=$run | grep 'withdrew /services/web/h4'"
  within 60 loading_serves h4 h5
}
