# Scenarios of the case `site`: changes under steady requests. Each leaves both backends serving.
#
# shellcheck shell=bash

# A value and the template change together, with one restart of each backend.
scenario_site_apply() {
  local before said=$HOSTS_STATE/h6/said applying new=new$RANDOM
  before=$(site_page)
  local greetings=("hello=${before##* }" "welcome=$new")
  site_guide ci hooks/value "${greetings[@]}" >/dev/null
  site_start_load
  site_hold
  site_guide ci hooks/apply "${greetings[@]}" >"$said" &
  applying=$!
  within 60 site_has_events down 1
  within 10 site_has_hooks "waiting for its turn" 1
  site_serves "$before" "$(site_other "$(site_first_down)")" || fail "the other backend does not serve the old page"
  site_proceed
  wait "$applying"
  site_has_events up 2 || fail "apply has not waited for both: $(xargs -a "$(site_log)")"
  site_check_no_outage "again $new"
  says "$(cat "$said")" '^change [0-9]+: 2 changed' '^h4, h5: applied'
  is 1 site_count_down
  is 2 bash -c "cut -d ' ' -f 4- '$(site_requests)' | sort -u | wc -l"
  is "" site_ci 'etcdctl diff values.yaml'
}

# A greeting for one host changes the files of no other.
scenario_site_canary() {
  site_guide alice hooks/canary >/dev/null
  cp -r "$(host_disk h4)/root/fleet-keys" "$(host_disk h5)/root"
  says "$(print_failure 6 host_run h5 etcdctl diff /root/fleet-keys/values.yaml --render)" 'web.env would not change'
  site_edit values.yaml /howdy/d
}

# site_add_second_hook: give both backends another hook that restarts the web service, and wait for its first run.
site_add_second_hook() {
  local host
  for host in h4 h5; do
    host_run "$host" 'cat >/etc/etcd/draft; mv /etc/etcd/draft /etc/etcd/hooks.d/cert.yaml' <<'END'
key: /config/web/tls
templates: [{dest: /etc/web.cert, inline: "{{ get('/config/web/tls/cert', 'none') }}"}]
command: systemctl restart web
verify: curl -fsS -o /dev/null http://127.0.0.1:8080/
healthy-for: 0
on-failure: rollback
rollout: {at-once: 1}
END
  done
  within 60 site_has_registrations 4
  host_run h2 etcdctl rollout wait /config/web/tls --timeout 120s >/dev/null
}

site_remove_second_hook() {
  rm -f "$HOSTS_STATE"/h[45]/root/etc/etcd/hooks.d/cert.yaml
  within 60 site_has_registrations 2
  rm -f "$HOSTS_STATE"/h[45]/root/{etc/web.cert,var/lib/etcd-hooks/cert.*}
}

scenario_site_first_run() {
  site_remove_second_hook
  site_start_load
  site_add_second_hook
  site_check_no_outage ""
  is 2 grep -c down "$(site_log)"
  is 1 site_count_down
  site_remove_second_hook
}

scenario_site_two_hooks() { # optional
  local host new=new$RANDOM
  site_has_registrations 4 || site_add_second_hook
  site_greet "$new"
  site_edit values.yaml "/tls.cert:/d; /greeting:/a\\    tls/cert: $new"
  site_start_load
  site_apply >/dev/null
  site_check_no_outage "$new"
  for host in h4 h5; do is "$new" cat "$(host_disk "$host")/etc/web.cert"; done
  is 4 grep -c down "$(site_log)"
  is 1 site_count_down
  site_remove_second_hook
}

# The service may stop as soon as `host drain` has returned. SIGKILL gives the announcer no time to make up for an early return.
scenario_site_drain() { # optional
  site_start_load
  site_guide alice hosts/drain 'h3  ...=h4  worker  ...' h3=h4 >/dev/null
  host_run h4 systemctl kill -s KILL web
  fleet_serves h5 || fail "nginx still has the drained backend"
  within 30 site_has_events down 1
  site_guide alice hosts/resume h3=h4 >/dev/null
  site_check_no_outage ""
}

# The last backend waits until the drained one is back, which changes first.
scenario_site_drained_rollout() { # optional
  local new=new$RANDOM
  site_start_load
  host_run h1 etcdctl host drain h5 >/dev/null
  site_greet "$new"
  site_ci 'etcdctl apply values.yaml' >/dev/null
  within 60 site_has_hooks "waiting for its turn.*h5" 1
  says "$(host_run h2 etcdctl rollout status)" 'etcdctl host resume h5'
  is "" cat "$(site_log)"
  host_run h1 etcdctl host resume h5 >/dev/null
  site_apply >/dev/null
  site_check_no_outage "$new"
  is "h5 down h5 up h4 down h4 up" xargs -a "$(site_log)"
}

site_has_rebooted() { host_run "$1" test ! -e /run/before-reboot; }

# All members and backends ask for a reboot while one backend is down in its turn.
scenario_site_reboot() {
  local host applying addresses new=new$RANDOM hosts=(h4 h5 h1 h2 h3)
  addresses=$(for host in "${hosts[@]}"; do host_address "$host"; done | xargs)
  site_greet "$new"
  for host in "${hosts[@]}" h6; do host_run "$host" touch /run/before-reboot; done
  site_start_load
  site_apply >/dev/null &
  applying=$!
  within 60 site_has_events down 1
  site_guide alice hosts/reboot "h1 h2 h3=$addresses" >/dev/null
  wait "$applying"
  for host in "${hosts[@]}"; do within 240 site_has_rebooted "$host"; done
  within 120 host_run h1 "etcdctl reboot --status | grep -x 'Available: 1'"
  within 30 site_guide alice hosts/rebooted "h1 h2 h3=$addresses"
  site_check_no_outage "$new"
  is 1 site_count_down
  # The reboot may end the command before it has returned.
  guide h6 hosts/balancer >/dev/null 2>&1 || true
  within 120 site_has_rebooted h6
  within 60 is_active h6 etcd-hooks
  within 60 site_serves "$new" h4 h5
}

# site_print_files HOST...: print what changes whenever the files of these backends are written.
site_print_files() {
  local host
  for host; do stat -c '%i %z' "$(host_disk "$host")"/etc/web.{env,password}; done
}

# site_check_one_failed OUTPUT PAGE: end the requests, and check that only the backend that the output names was ever down, and
# that it has the earlier page again.
site_check_one_failed() {
  site_end_load "$2"
  is "$(site_first_down)" bash -c "cut -d ' ' -f 1 '$(site_log)' | sort -u"
  # `rollout wait` names the cause of the halt, and `apply` the state of the host.
  says "$1" "failed on $(site_first_down)|$(site_first_down): rolled back"
}

site_start_prometheus() {
  local folder=$HOSTS_STATE/h6
  sed "s/10\.0\.0\./$HOSTS_NET.1/g; s/15s/2s/g; s,/usr/share,$(host_disk h6)&," cloud-config/prometheus.yml >"$folder/prometheus.yml"
  prometheus --config.file "$folder/prometheus.yml" --storage.tsdb.path "$(mktemp -d -p "$folder")" \
    --web.listen-address "$HOSTS_NET.1:9090" --log.level error &
}

site_has_alert() { curl -s --noproxy '*' "http://$HOSTS_NET.1:9090/api/v1/alerts" | grep -F "\"alertname\":\"$1\",\"check\":\"$2\""; }

# The service cannot listen at this address. The commands, the console and an alert tell of the halt.
scenario_site_bad_value() {
  local before failed said id
  before=$(site_page)
  site_start_prometheus
  site_start_load
  said=$(site_guide alice hooks/bad-value)
  says "$said" "/services/web/$(site_first_down) has died"
  within 60 site_has_hooks "rolled back" 1
  within 60 site_has_hooks "not changed" 1
  failed=$(site_first_down)
  is "$failed" site_list_hooks "rolled back"
  says "$(print_failure 5 host_run h3 etcdctl doctor)" "failed on $failed"
  site_browse h1 rollouts '#hosts-table' "Halted by $failed" "$failed"$'\n'"rolled back" "0 of 2 hosts"
  within 60 site_has_alert EtcdHostFailing hook
  is $'LISTEN=0.0.0.0\nLISTEN=0.0.0.0' grep -h LISTEN "$HOSTS_STATE"/h[45]/root/etc/web.env
  id=$(sed -n 's/.*history --show //p' <<<"$said")
  site_guide alice hooks/undo "15=$id" >/dev/null
  is "" site_ci 'etcdctl diff values.yaml'
  site_check_one_failed "$said" "$before"
  site_check_requests
}

# Requests may fail here: the service dies while it is announced.
scenario_site_late_death() { # optional
  local before said
  before=$(site_page)
  site_start_load
  host_run h1 etcdctl set /config/web/greeting fatal >/dev/null
  said=$(print_failure 5 host_run h2 etcdctl rollout wait /config/web --timeout 120s)
  within 60 site_has_hooks "rolled back" 1
  site_apply >/dev/null
  site_check_one_failed "$said" "$before"
}

# The template renders, but misspells a variable that the service needs.
scenario_site_bad_template() {
  local before said bad undo message="Rename $RANDOM"
  before=$(site_page)
  site_start_load
  said=$(site_guide ci hooks/bad-template "Rename a variable=$message")
  is "" site_ci 'etcdctl diff values.yaml'
  read -r bad undo < <(sed -n 's/^change \([0-9]*\):.*/\1/p' <<<"$said" | xargs)
  says "$(host_run h3 etcdctl history /config/web)" "^$bad .* ci .*web.env .*$message" "^$undo .* ci .*web.env .*$bad"
  says "$(host_run h2 etcdctl history --show "$bad")" '-PAGE=' '\+PAEG='
  site_browse h2 /config/web/web.env '#v2-recorded-list' "change $bad," "change $undo," ci "$message" PAEG=
  site_apply >/dev/null
  site_check_one_failed "$said" "$before"
  site_check_requests
}

# The same measurement finds the outage if the hook takes no turns.
scenario_site_without_turns() {
  local new=new$RANDOM
  site_remove_second_hook
  site_edit_hook 's/^rollout:.*/rollout: false/; /^services:/d'
  within 60 site_has_registrations 0
  within 60 site_has_hooks "up to date" 2
  site_greet "$new"
  site_start_load
  site_hold
  site_ci 'etcdctl apply values.yaml' >/dev/null
  within 60 site_has_events down 2
  within 60 site_keeps_last_list
  site_proceed
  site_end_load "$new"
  grep -q ' 502 ' "$(site_requests)" || fail "no request has failed"
  is 2 site_count_down
  within 60 site_has_hooks "up to date" 2
  site_restore_hook
  within 60 site_has_registrations 2
  site_apply >/dev/null
}
