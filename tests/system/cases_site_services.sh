# Scenarios of the case `site`: the life of a service that comes from git. Only the client changes anything.
#
# shellcheck shell=bash

# site_print_api_runs: print a line for each worker, which changes whenever its service `api` starts.
site_print_api_runs() {
  local host
  for host in h4 h5; do print_property "$host" api InvocationID; done
}

site_has_api_starts() { [ "$(host_run "$1" journalctl -o cat -u api | grep -c '^Started ')" = "$2" ]; }

# site_add_api: add the service, and let nginx serve it at port 81.
site_add_api() {
  site_guide alice hooks/api-grant >/dev/null
  site_guide alice hooks/api-hook
  # The other scenarios test the hold, which would take 10 s of each change here.
  site_as alice 'echo "healthy-for: 0" >>api/hook.yaml'
  site_guide alice hooks/api-add >/dev/null
  within 30 site_guide alice hooks/api-announced

  site_as alice 'cat >api/balancer.yaml' <<'END'
key: /services/api
templates:
  - dest: /etc/nginx/conf.d/api.conf
    inline: |
      upstream api { {% for service in ls('/services/api') %} server {{ service.value }}; {% endfor %} }
      server { listen 81; location / { proxy_pass http://api; } }
command: systemctl reload nginx
wait: {min: 0}
END
  site_edit balancer.yaml '/hook.yaml/a\    api: !file api/balancer.yaml'
  site_apply_hooks balancer
  within 30 host_run h6 curl -fsS http://127.0.0.1:81/
}

site_move_api() {
  local host
  site_guide alice hooks/api-port >/dev/null

  for host in h4 h5; do
    is "$(host_address "$host"):8082" site_as alice "etcdctl get --consistent /services/api/$host"
    within 10 site_has_api_starts "$host" 2
  done
}

# site_list_marked NAME: print the workers on which a hook has created /run/NAME.
site_list_marked() {
  local host
  for host in h4 h5; do host_run "$host" "test ! -e /run/$1 || hostname"; done
}

# site_check_undone OUTPUT MARK: check that only the worker that has failed has run the bad hook, and that the keys are restored.
site_check_undone() {
  local marked
  marked=$(site_list_marked "$2")
  [[ $marked = h[45] ]] || fail "the bad hook has run on: $marked"
  says "$1" "$marked: (rolled back|rejected)" 'was undone'

  is "" site_as alice 'etcdctl diff workers.yaml'
  site_apply_hooks workers
}

site_break_api_verify() {
  local runs said
  runs=$(site_print_api_runs)
  site_edit api/hook.yaml 's,^verify: ,&touch /run/bad-verify; ,'
  said=$(site_guide alice hooks/api-bad-verify)
  site_edit api/hook.yaml 's,touch /run/bad-verify; ,,'

  site_check_undone "$said" bad-verify
  is "$runs" site_print_api_runs
}

# The wrong command stops the service, so only a rollback with the previous command brings the service back.
site_break_api_command() {
  local said wrong='stop api; touch /run/bad-command; systemctl start apu'
  site_edit api/hook.yaml "s,restart api,$wrong,"
  said=$(print_failure 5 site_as alice 'etcdctl apply workers.yaml --wait --undo-on-failure')
  site_edit api/hook.yaml "s,$wrong,restart api,"

  site_check_undone "$said" bad-command
  within 30 site_guide alice hooks/api-announced
}

site_retire_api() {
  local host names=(nginx=api static=workers)
  site_edit balancer.yaml /api/d
  site_apply_hooks balancer

  site_guide alice hooks/last-hook "${names[@]}"
  site_guide alice hooks/stop "${names[@]}" >/dev/null
  site_edit workers.yaml /api/d
  site_apply_hooks workers

  for host in h4 h5; do
    is inactive print_property "$host" api ActiveState
    is disabled print_property "$host" api UnitFileState
  done
  # Only the instances of the web service are left.
  site_wait_until_redundant
  is "" host_run h3 etcdctl ls /services/api
}

scenario_site_own_service() {
  local host api_load api_requests=$HOSTS_STATE/h6/api-requests
  site_guide alice services/list production.shop=web h2=h4 h3=h5 2:8000=4:8080 >/dev/null
  guide h4 services/lock >/dev/null
  site_start_load
  site_add_api

  python3 tests/system/load.py "$(host_address h6):81" >"$api_requests" &
  api_load=$!
  within 30 test -s "$api_requests"
  site_move_api
  site_break_api_verify
  site_break_api_command
  kill "$api_load"
  site_check_load "$api_requests"

  site_retire_api
  site_check_no_outage ""
  is "" cat "$(site_log)"

  # Otherwise doctor would warn other scenarios of the stopped service for an hour, and of its files.
  for host in h4 h5; do host_run "$host" rm /etc/systemd/system/api.service /etc/etcd/announce.d/api.conf; done
  for host in h4 h5; do host_run "$host" systemctl restart etcd; done
  site_wait_until_redundant
}
