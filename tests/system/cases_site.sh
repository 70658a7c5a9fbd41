# The case `site` of tests/system/run: it boots the example of cloud-config/fleet.md, for the scenarios of cases_site_*.sh.
# h1 to h3 are members, and h4 and h5 backends. h6 is the load balancer, and stands in for the laptop and for CI.
#
# shellcheck shell=bash

# site_slow_down HOST: make its web service take 3 s to start, and longer while the shared file `hold` exists. With the greeting
# `fatal`, it dies after 5 s, and with `brief` after 1 s. It logs each start and end in `downtime`.
site_slow_down() {
  local disk
  disk=$(host_disk "$1")
  command install /dev/stdin "$disk/usr/local/bin/slow-web" <<'END'
#!/bin/sh
sleep 3
while [ -e /shared/hold ]; do sleep 0.2; done
echo "$(hostname) up" >>/shared/downtime
# Standard error is discarded, because it has a line for each request. Keep it if the service is going to fail.
[ "$LISTEN" = 0.0.0.0 ] || exec 2>&1
case $PAGE in
  *fatal*) exec timeout 5 /opt/bin/web ;;
  *brief*) exec timeout 1 /opt/bin/web ;;
esac
exec /opt/bin/web
END
  command install -D -m 644 /dev/stdin "$disk/etc/systemd/system/web.service.d/slow.conf" <<'END'
[Unit]
RequiresMountsFor=/shared

[Service]
ReadWritePaths=/shared
ExecStart=
ExecStart=/usr/local/bin/slow-web
ExecStopPost=sh -c 'echo %H down >>/shared/downtime'
StandardError=null
END
}

site_log() { echo "$(fleet_shared)/downtime"; }
site_has_events() { [ "$(grep -c " $1$" "$(site_log)")" = "$2" ]; }
site_first_down() { head -n 1 "$(site_log)" | cut -d ' ' -f 1; }
site_other() { echo "h$((9 - ${1#h}))"; }
site_hold() { touch "$(fleet_shared)/hold"; }
site_proceed() { rm "$(fleet_shared)/hold"; }

# site_count_down: print the largest number of backends that were down together.
site_count_down() {
  awk '{ down[$1] = $2 == "down"; now = down["h4"] + down["h5"]; if (now > most) most = now } END { print most + 0 }' "$(site_log)"
}

# site_has_registrations COUNT: whether that many hooks take part in the rollouts of the web service.
site_has_registrations() {
  host_run h1 etcdctl -o json rollout status | python3 -c '
import json, sys
rollouts = json.load(sys.stdin)["rollouts"]
print(sum(len(rollout["hosts"]) for rollout in rollouts if rollout["key"].startswith("/config/web")))' | grep -qx "$1"
}

# site_list_hooks STATE: print the hosts whose hook `web` reports this state, as h3 lists them. A note has the rollout's record.
site_list_hooks() { host_run h3 etcdctl host list | grep -P "(?<!rollout )web: $1" | cut -d ' ' -f 1; }
site_has_hooks() { [ "$(site_list_hooks "$1" | wc -l)" = "$2" ]; }

# site_doctor_finds PATTERN: whether doctor fails, with such a line.
site_doctor_finds() {
  local said
  said=$(print_failure 5 host_run h3 etcdctl doctor) || return 1
  echo "$said"
  grep -qE -- "$1" <<<"$said"
}

site_keeps_last_list() { site_doctor_finds 'h6: hook nginx: .*no backend is announced'; }

# site_page: print the present page, without the name of its backend.
site_page() { host_run h6 curl -fsS -m 10 http://127.0.0.1/ | cut -d ' ' -f 2-; }

# site_serves PATTERN HOST...: whether nginx gets such a page from exactly these backends.
site_serves() { fleet_serves "${@:2}" && [ "$(host_run h6 curl -s -m 3 'http://127.0.0.1/?[1-4]' | grep -c "$1$")" = 4 ]; }

# site_make_laptop HOST...: let h6 log in to these hosts, and prepare the variables of its clients.
site_make_laptop() {
  local host home
  home=$(host_disk h6)/root
  chroot "$(host_disk h6)" sh -c 'mkdir -p /root/.ssh; ssh-keygen -q -t ed25519 -N "" -f /root/.ssh/id_ed25519'
  # The default key exchange takes ten times the CPU.
  printf '%s\n' 'StrictHostKeyChecking accept-new' 'LogLevel ERROR' 'KexAlgorithms curve25519-sha256' >"$home/.ssh/config"
  for host; do
    command install -D -m 600 "$home/.ssh/id_ed25519.pub" "$(host_disk "$host")/root/.ssh/authorized_keys"
  done
  { guide_text example/variables; echo 'cd ~/fleet/fleet-keys'; } >"$home/alice.env"
  sed s/alice/ci/g "$home/alice.env" >"$home/ci.env"
}

# site_guide CLIENT PAGE/NAME [OLD=NEW]...: run a block of a guide in the checkout, with the certificate of alice or ci.
site_guide() { GUIDE_SETUP=". ~/$1.env" guide h6 "${@:2}"; }

# site_as CLIENT COMMANDS: the same for other commands.
site_as() { host_run h6 bash -ec ". ~/$1.env; $2"; }
site_ci() { site_as ci "$1"; }
site_edit() { sed -i "$2" "$(host_disk h6)/root/fleet/fleet-keys/$1"; }
site_greet() { site_edit values.yaml "s/greeting: .*/greeting: $1/"; }
site_apply() { site_ci "etcdctl apply values.yaml --wait --timeout 240s $*"; }

# site_apply_hooks GROUP: apply the keys file of a group as an administrator. Prints only a failure.
site_apply_hooks() { print_failure 0 site_as alice "etcdctl apply $1.yaml --wait --timeout 240s" >/dev/null; }

# site_edit_hook SCRIPT, site_restore_hook: change the hook of the web service with sed, and change it back.
site_edit_hook() {
  site_edit web/hook.yaml "$1"
  site_apply_hooks workers
}

site_restore_hook() {
  cp cloud-config/fleet-keys/web/hook.yaml "$(host_disk h6)/root/fleet/fleet-keys/web"
  site_apply_hooks workers
}

# site_browse HOST FRAGMENT SELECTOR TEXT...: wait until the console of a member shows these texts to a new administrator.
site_browse() {
  local name=admin$RANDOM
  host_run "$1" etcdctl host add "$name" --role root --browser --dir "/root/$name" >/dev/null
  # Chromium cancels its requests when an interface changes, and other cases add and remove some outside the hosts.
  nsenter --net="/run/netns/$HOSTS_BRIDGE-h6" \
    python3 tests/system/browse.py "$(host_disk "$1")/root/$name" "https://$(host_address "$1"):4001/#$2" "${@:3}"
  host_run "$1" etcdctl host forget "$name" >/dev/null
}

# says TEXT PATTERN...: check that a text matches each pattern.
says() {
  local pattern
  for pattern in "${@:2}"; do grep -qE -- "$pattern" <<<"$1" || fail "no \"$pattern\" in: $1"; done
}

# print_failure STATUS COMMAND...: print all output of a command, and check its exit status.
print_failure() {
  local said status=0
  said=$("${@:2}" 2>&1) || status=$?
  [ "$status" = "$1" ] || fail "${*:2}: status $status, expected $1: $said"
  echo "$said"
}

site_requests() { echo "$HOSTS_STATE/h6/requests"; }
site_has_requests() { [ "$(wc -l <"$(site_requests)")" -ge "$1" ]; }

# site_start_load: empty the log of downtimes, and send steady requests to nginx.
site_start_load() {
  : >"$(site_log)"
  : >"$(site_requests)"
  python3 tests/system/load.py "$(host_address h6)" >"$(site_requests)" &
  site_load=$!
  within 30 site_has_requests 4
}

# site_end_load PATTERN: stop the requests once both backends serve such a page, and print how many have failed.
site_end_load() {
  within 60 site_serves "$1" h4 h5
  within 30 site_has_requests $(($(wc -l <"$(site_requests)") + 4))
  kill "$site_load"
  awk '$2 != 200 { failed++ } END { print "  " failed + 0 " of " NR " requests failed" }' "$(site_requests)"
}

# site_check_no_outage PATTERN: the same, and check that none has.
site_check_no_outage() {
  site_end_load "$1"
  site_check_requests
}

# site_check_load FILE: check that no request in the output of load.py has failed.
site_check_load() { ! grep -m 10 -v '^[^ ]* 200 ' "$1" || fail "requests have failed"; }
site_check_requests() { site_check_load "$(site_requests)"; }

# site_poll: try to write and to read at both ports of each member, without a certificate, and print each status.
site_poll() {
  local members
  members="{http,https}://{$(host_address h1),$(host_address h2),$(host_address h3)}:{4001,7001}/v2/keys/open"
  local try=(curl -skL --noproxy '*' -m 1 -o /dev/null -w '%{http_code} %{url}\n' "$members")
  while sleep 0.2; do
    "${try[@]}" -X PUT -d value=1 || true
    "${try[@]}" || true
  done
}

# The workers boot before the members, and all of them before there are keys.
case_site() {
  local host poller polls=$HOSTS_STATE/h1/polls commands
  commands=$(guide_text example/secret)
  is 3 grep -c . <<<"$commands"
  commands+=$'\n'$(guide_text example/user-data)
  fleet_make_disks "$commands" member member member worker worker balancer
  mv "$(host_disk h1)/root/fleet" "$(host_disk h6)/root"
  site_make_laptop h1 h2 h3 h4 h5
  # As Debian's package leaves it.
  systemctl --root "$(host_disk h6)" enable --quiet nginx 2>/dev/null
  command install -m 666 /dev/null "$(site_log)"
  for host in h4 h5; do site_slow_down "$host"; done
  # A retry at the other backend would hide a failed request.
  echo 'proxy_next_upstream off;' >"$(host_disk h6)/etc/nginx/conf.d/no-retries.conf"
  for host in h4 h5 h6; do host_start "$host"; done
  for host in h4 h5 h6; do
    within 120 host_run "$host" 'systemctl show -P StatusText etcd | grep -q "no member accepts this worker"'
  done
  site_poll >"$polls" &
  poller=$!
  for host in h1 h2 h3; do host_start "$host"; done
  for host in h1 h2 h3; do
    within 120 has_voters "$host" 3
    within 30 grep -q "^403 https://$(host_address "$host"):4001/" "$polls"
  done
  kill "$poller"
  within 60 fleet_has_groups h4 h5 h6
  within 60 guide h6 example/hosts
  guide h6 example/laptop >/dev/null
  site_guide alice example/configure >/dev/null
  site_guide alice example/balancer >/dev/null
  site_guide alice hooks/ci >/dev/null
  within 120 site_serves "says hello" h4 h5
  site_apply -m Unchanged >/dev/null
  # doctor reports one slow write for up to 120 s.
  within 150 site_guide alice example/check
}
