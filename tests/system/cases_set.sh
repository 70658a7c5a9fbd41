# The case `safe_set` of tests/system/run: `set --undo-on-failure` on three members from the manual's first cloud-config.
#
# shellcheck shell=bash

SET_HOSTS=(h1 h2 h3)

# print_set_state HOST: print the keys as that host reads them, and the files of all hosts that are up.
print_set_state() {
  local name
  # shellcheck disable=SC2016 # Expanded on the host.
  host_run "$1" 'for key in $(etcdctl ls --recursive --sort /config); do echo "$key $(etcdctl get --consistent "$key" 2>&1)"; done'
  for name in "${SET_HOSTS[@]}"; do host_run "$name" cat /etc/app.conf; done
}

# has_set_state HOST STATE
has_set_state() { [ "$(print_set_state "$1")" = "$2" ]; }

# count_set_loads VALUE: print how many hosts have loaded a value.
count_set_loads() {
  local name
  for name in "${SET_HOSTS[@]}"; do host_run "$name" "grep -lw '$1' /var/log/app.log || true"; done | wc -l
}

has_set_load() { [ "$(count_set_loads "$1")" -gt 0 ]; }

case_safe_set() { # optional
  local name secret state
  for name in "${SET_HOSTS[@]}"; do install_on_disk "$name"; done
  secret=$(chroot "$(host_disk h1)" etcdctl secret new)

  for name in "${SET_HOSTS[@]}"; do
    rm -f "$(host_disk "$name")/etc/credstore/etcd.peer-secret"
    sed "s/10\.0\.0\./$HOSTS_NET.1/g; s/@SECRET@/$secret/" cloud-config/three-members.yaml | user_data "$name"
    mkdir -p "$(host_disk "$name")/etc/etcd/hooks.d"
    cat >"$(host_disk "$name")/etc/etcd/hooks.d/app.yaml" <<'END'
key: /config/app
files:
  - dest: /etc/app.conf
    inline: "{{ get('/config/app/port', 80) }} {{ get('/config/app/tuning/threads', 4) }}\n"
command: cat /etc/app.conf >>/var/log/app.log
verify: grep -Eqx '[0-9]+ [0-9]+' /etc/app.conf
verify-timeout: 5
healthy-for: 1
on-failure: rollback
rollout: {at-once: 1}
END
    host_start "$name"
  done
  for name in "${SET_HOSTS[@]}"; do within 180 has_voters "$name" 3; done
  for name in "${SET_HOSTS[@]}"; do within 60 host_run h1 "etcdctl rollout status | grep $name"; done

  host_run h1 'etcdctl set /config/app/other kept; etcdctl set /config/app/port 8080; etcdctl rollout wait /config/app' >/dev/null
  state=$(print_set_state h1)

  says "$(print_failure 5 host_run h1 etcdctl set /config/app/port oops --undo-on-failure)" \
    '^h., h.: not changed$' '^Change [0-9]+ failed and was undone. /config/app/port is 8080 again on all 3 hosts.$'
  is 1 count_set_loads oops
  is "$state" print_set_state h1

  says "$(print_failure 5 host_run h2 etcdctl set /config/app/tuning/threads many --undo-on-failure)" 'was undone' 'threads is unset again'
  is 1 count_set_loads many
  is "$state" print_set_state h1
}

# The undo needs neither the command nor the leader that took the change.
scenario_safe_set_killed() {
  local state leader other job name
  state=$(print_set_state h1)

  host_run h1 systemd-run --quiet --unit job etcdctl set /config/app/port orphan --undo-on-failure
  within 60 has_set_load orphan
  host_run h1 systemctl kill --signal KILL job
  within 60 has_set_state h1 "$state"
  is 1 count_set_loads orphan

  for name in "${SET_HOSTS[@]}"; do
    if host_run "$name" systemctl show -P StatusText etcd | grep -q 'leader of'; then leader=$name; else other=$name; fi
  done
  print_failure 5 host_run "$other" etcdctl set /config/app/port headless --undo-on-failure >"$HOSTS_STATE/said" &
  job=$!
  within 60 has_set_load headless
  host_run "$leader" systemctl kill --signal KILL etcd
  wait "$job"
  says "$(cat "$HOSTS_STATE/said")" 'was undone'
  is 1 count_set_loads headless
  is "$state" print_set_state "$other"
}

scenario_safe_set_stopped() {
  host_run h3 systemctl stop etcd
  says "$(print_failure 2 host_run h3 etcdctl get /config/app/port)" 'systemctl status etcd'
  host_run h3 systemctl start etcd
}
