# The case `hooks` of tests/system/run: hooks with `reload` or `restart` on real systemd, and the effect of the manual's hooks.
#
# shellcheck shell=bash disable=SC2016 # The host expands the variables.

hooks_run() { host_run h1 bash -ec "$1"; }
hooks_set() { host_run h1 etcdctl set "$1" "$2" >/dev/null; }
hooks_add() { host_run h1 "cat >/root/draft && mv /root/draft /etc/etcd/hooks.d/$1.yaml"; }
hooks_has_status() { hooks_run "etcdctl hook status | grep -E '^$1 .* $2'"; }
hooks_has_successes() { hooks_run "etcdctl hook metrics | grep -Fx 'oxetcd_hook_successes_total{hook=\"$1\"} $2'"; }
hooks_count_loads() { hooks_run "wc -l </run/$1.loads"; }
hooks_count_skips() { hooks_run "journalctl -u etcd-hooks | grep -c '$1.service is stopped' || true"; }
hooks_has_more_skips() { [ "$(hooks_count_skips "$1")" -gt "$2" ]; }
hooks_serves() { hooks_run "curl -sf -m 2 $1 | grep -x '$2'"; }

# hooks_wait_for UNIT LINE: wait until the unit runs, and has last logged this line.
hooks_wait_for() { within 90 hooks_run "tail -n 1 /run/$1.loads | grep -x '$2' && systemctl is-active $1"; }

# hooks_start_unit UNIT COMMAND [SETTING...]: start a unit that logs the output of COMMAND at each start and reload.
# Both fail if that output is `bad`.
hooks_start_unit() {
  printf '%s\n' "value=\$($2)" "echo \$1 \$value >>/run/$1.loads" '[ "$value" != bad ]' >"$(host_disk h1)/root/$1.sh"
  printf '%s\n' '[Install]' WantedBy=multi-user.target '[Service]' "ExecStartPre=/bin/sh /root/$1.sh start" \
    "ExecReload=/bin/sh /root/$1.sh reload" 'ExecStart=/bin/sleep infinity' "${@:3}" \
    >"$(host_disk h1)/etc/systemd/system/$1.service"
  hooks_run "rm -f /run/$1.loads; systemctl daemon-reload; systemctl restart $1"
}

# hooks_add_copy NAME SETTING...: add a hook that copies the key /NAME/value, at first 1, to /etc/NAME.conf.
hooks_add_copy() {
  hooks_set "/$1/value" 1
  printf '%s\n' "key: /$1" "files: [{dest: /etc/$1.conf, copy: /$1/value}]" "${@:2}" | hooks_add "$1"
}

# hooks_check_stop UNIT VALUE: stop the unit, and check that a change writes the file but does not start the unit.
hooks_check_stop() {
  local skips
  skips=$(hooks_count_skips "$1")
  hooks_run "systemctl stop $1"
  hooks_set "/$1/value" "$2"
  within 60 hooks_has_more_skips "$1" "$skips"
  within 60 hooks_run "grep -x $2 /etc/$1.conf"
  within 60 hooks_has_status "$1" 'up to date'
  hooks_run "! systemctl is-active --quiet $1 && ! grep -w $2 /run/$1.loads"
}

# hooks_validate FILE: check a hook against the JSON Schema, with the validator that cloud-init brings.
hooks_validate() {
  host_run h1 python3 -c 'import json, jsonschema, sys, yaml
jsonschema.validate(yaml.safe_load(open(sys.argv[1])), json.load(open("/root/schema.json")))' "$1"
}

# hooks_add_example NAME PAGE NUMBER: add that hook of a page of the manual, which must pass its checks.
hooks_add_example() {
  awk -v number="$3" '
    /^```/ { is_first = /^```yaml/; inside = 0; next }
    is_first && /^(key|api):/ { inside = ++count == number }
    { is_first = 0 }
    inside' "docs/$2.md" | hooks_add "$1"
  hooks_validate "/etc/etcd/hooks.d/$1.yaml"
  hooks_run "etcdctl hook check $1"
  within 60 hooks_has_status "$1" 'up to date'
}

hooks_remove() {
  hooks_run "rm /etc/etcd/hooks.d/$1.yaml"
  within 60 hooks_run "! etcdctl hook status | grep '^$1 '"
}

case_hooks() {
  HOSTS_BASE=$(hosts_cloud_base) install_on_disk h1
  touch "$(host_disk h1)/etc/cloud/cloud-init.disabled"
  host_boot h1
  within 60 hooks_set /ready yes
  hooks_run 'etcdctl hook schema >/root/schema.json'

  guide h1 one-host/hook
  guide h1 one-host/start-hooks >/dev/null
  within 60 guide h1 one-host/rendered
}

scenario_hooks_bursts() {
  local first loads
  local put='for value; do curl -sf -o /dev/null -X PUT 127.0.0.1:4001/v2/keys/cache/a/size -d value=$value; done'
  hooks_set /cache/a/size 0
  # systemd alone would refuse the third start.
  hooks_start_unit cache 'etcdctl get /cache/a/size' '[Unit]' StartLimitBurst=2 StartLimitIntervalSec=1h
  printf 'key: /cache\nrestart: cache\nhealthy-for: 0\n' | hooks_add cache
  within 60 hooks_has_status cache 'up to date'

  loads=$(hooks_count_loads cache)
  for first in 1 41 81 121 161; do
    hooks_run "set -- {$first..$((first + 39))}; $put"
    hooks_wait_for cache "start $((first + 39))"
  done
  loads=$(($(hooks_count_loads cache) - loads))
  echo "  200 changes in 5 bursts: $loads restarts"
  [ "$loads" -le 12 ] || fail "too many restarts"

  hooks_run "systemctl stop etcd-hooks; set -- {201..250}; $put"
  loads=$(hooks_count_loads cache)
  hooks_run 'systemctl start etcd-hooks'
  hooks_wait_for cache 'start 250'
  within 60 hooks_has_status cache 'up to date'
  is $((loads + 1)) hooks_count_loads cache
  is disabled hooks_run 'systemctl show -P UnitFileState cache'
}

scenario_hooks_stopped() {
  hooks_start_unit plain 'cat /etc/plain.conf'
  hooks_run 'systemctl enable --quiet plain'
  hooks_add_copy plain 'reload: plain' 'on-failure: continue'
  hooks_wait_for plain 'reload 1'
  # This stop usually comes while the hook still checks that the unit survives.
  hooks_check_stop plain 2
  says "$(hooks_run 'etcdctl hook check plain 2>&1')" 'plain.service is stopped'
  says "$(hooks_run 'etcdctl set /plain/value 9 --wait')" 'applied .plain.service is stopped' 'no running unit has tried it'

  # A stop also holds while the hook is retrying.
  hooks_run 'systemctl start plain'
  hooks_set /plain/value bad
  within 60 hooks_has_status plain 'failing .* 3 tries'
  hooks_check_stop plain 3

  # This unit counts as failed after a stop, as most Java programs do. After a crash, it is started.
  hooks_start_unit java 'cat /etc/java.conf' ExecStart= \
    "ExecStart=/bin/sh -c 'trap \"exit 143\" TERM; sleep infinity & wait'"
  hooks_add_copy java 'restart: java' 'healthy-for: 0'
  hooks_wait_for java 'start 1'
  within 60 hooks_has_successes java 1
  hooks_run 'systemctl kill --signal=KILL java'
  hooks_set /java/value 2
  hooks_wait_for java 'start 2'
  # Wait for the end of this run, because a unit that fails within its first second is started again.
  within 60 hooks_has_successes java 2
  hooks_check_stop java 3
  is failed hooks_run 'systemctl show -P ActiveState java'
}

scenario_hooks_failures() {
  hooks_add_copy late 'restart: [late, second]' 'on-failure: continue' 'rollout: false'
  within 60 hooks_has_status late 'failing .*exit 5: this host has no unit late.service'
  says "$(hooks_run 'etcdctl hook check late 2>&1')" 'no unit late.service'
  hooks_start_unit second 'cat /etc/late.conf'
  hooks_start_unit late 'cat /etc/late.conf'
  within 90 hooks_has_status late 'up to date'

  # The failed attempt clears the failure of the second unit, which must not pass for a stop.
  hooks_run 'systemctl kill --signal=KILL second'
  hooks_set /late/value bad
  within 60 hooks_has_status late failing
  hooks_set /late/value 2
  hooks_wait_for late 'start 2'
  hooks_wait_for second 'start 2'

  # systemctl reports a success, because only the main process rejects the value.
  hooks_start_unit back 'cat /etc/back.conf' ExecStartPre= ExecStart= \
    "ExecStart=/bin/sh -c 'sh /root/back.sh start && exec sleep infinity'"
  hooks_add_copy back 'restart: back'
  hooks_wait_for back 'start 1'
  # The first file counts as good only once the unit has survived the hold of its turn.
  within 60 hooks_has_successes back 1
  hooks_set /back/value bad
  within 60 hooks_has_status back 'rolled back .*right after its start'
  hooks_wait_for back 'start 1'
}

# systemctl succeeds in both cases, and so does a `verify` that comes too early or checks too little.
scenario_hooks_silent_deaths() {
  hooks_start_unit hangup 'cat /etc/hangup.conf' ExecReload= \
    "ExecReload=/bin/sh -c 'sh /root/hangup.sh reload || kill -KILL \$MAINPID'"
  hooks_add_copy hangup 'reload: hangup' 'verify: "true"'
  within 60 hooks_has_status hangup 'up to date'
  hooks_set /hangup/value bad
  within 60 hooks_has_status hangup 'rolled back'
  hooks_wait_for hangup 'start 1'

  hooks_start_unit quits 'cat /etc/quits.conf' ExecStartPre= ExecStart= \
    "ExecStart=/bin/sh -c 'sh /root/quits.sh start || exit 0; exec sleep infinity'"
  hooks_run 'systemctl enable --quiet quits'
  hooks_add_copy quits 'restart: quits' 'verify: "true"'
  within 60 hooks_has_status quits 'up to date'
  hooks_set /quits/value bad
  within 60 hooks_has_status quits 'rolled back .*right after its start'
  hooks_set /quits/value 2
  hooks_wait_for quits 'start 2'
}

# The unit outlives the hook's own test of one second.
scenario_hooks_late_death() {
  hooks_start_unit slow 'cat /etc/slow.conf' ExecStartPre= ExecStart= \
    "ExecStart=/bin/sh -c 'sh /root/slow.sh start && exec sleep infinity; until rm /run/slow.dies; do sleep 0.2; done; exit 1'"
  hooks_add_copy slow 'restart: slow' 'healthy-for: 0'
  within 60 hooks_has_successes slow 1
  printf 'key: /unused\ncommand: systemctl reload slow\n' | hooks_add slow-command
  hooks_set /slow/value bad
  within 60 hooks_has_successes slow 2

  hooks_run 'touch /run/slow.dies'
  within 60 hooks_has_status slow 'up to date .*slow.service has failed'
  within 60 hooks_has_status slow-command 'up to date .*slow.service has failed'
  # The host's report has the failure too, so `doctor` finds it from any host.
  within 60 hooks_run '{ etcdctl doctor --state-dir /none || true; } | grep "^warning .*hook slow: up to date .*slow.service has failed"'
  is 'start bad' hooks_run 'tail -n 1 /run/slow.loads'

  hooks_run 'systemctl reset-failed slow'
  within 60 hooks_has_status slow 'up to date .*slow.service is stopped'
  hooks_set /slow/value 2
  within 60 hooks_run 'grep -x 2 /etc/slow.conf && systemctl start slow'
  within 60 hooks_has_status slow 'up to date *$'
  within 60 hooks_run '! etcdctl doctor | grep slow.service'
}

# hooks_start_loop UNIT SECONDS PAUSE: start a unit that crashes after these seconds if its file says `bad`.
hooks_start_loop() {
  hooks_run "echo bad >/etc/$1.conf"
  hooks_start_unit "$1" "cat /etc/$1.conf" ExecStartPre= ExecStart= ExecReload= ExecReload=/bin/true \
    "ExecStart=/bin/sh -c 'sh /root/$1.sh start && exec sleep infinity; sleep $2; exit 1'" \
    Restart=always "RestartSec=$3" '[Unit]' StartLimitIntervalSec=0
  within 60 hooks_run "[ \$(systemctl show -P NRestarts $1) -gt 1 ]"
}

# hooks_check_fix UNIT SETTING: check that a hook with this setting ends the unit's crash loop at its first attempt.
hooks_check_fix() {
  hooks_add_copy "$1" "$2"
  within 60 hooks_has_successes "$1" 1
  hooks_run "etcdctl hook metrics | grep -Fx 'oxetcd_hook_failures_total{hook=\"$1\"} 0'" >/dev/null
  hooks_wait_for "$1" 'start 1'
}

scenario_hooks_crash_loops() { # optional
  # systemd restarts the unit by itself while the hook still reloads the first one.
  hooks_start_unit first true ExecReload= 'ExecReload=/bin/sleep 2'
  hooks_start_loop loop 0 1
  hooks_check_fix loop 'reload: [first, loop]'

  hooks_start_loop quick 0 0.1
  hooks_check_fix quick 'restart: quick'

  # A reload would reach a process that is about to crash on the earlier file.
  hooks_start_loop doomed 0.9 0
  hooks_check_fix doomed 'reload: doomed'

  # A crash after the call still counts, even if systemd restarts the unit at once.
  hooks_set /quick/value bad
  within 60 hooks_has_status quick 'rolled back .*right after its start'

  hooks_start_loop later 4 0
  hooks_set /later/value bad
  printf 'key: /later\nrestart: later\nrollout: false\n' | hooks_add later
  within 60 hooks_has_status later 'up to date .*keeps restarting it'
  hooks_run 'systemctl stop later'
  hooks_remove later
  hooks_remove quick
}

scenario_hooks_daemon() { # optional
  hooks_add_copy daemon 'command: start-stop-daemon --start --background --oknodo --pidfile /none --exec /bin/sleep -- 4321'
  hooks_add_copy brief 'command: "true"'
  within 60 hooks_has_status daemon 'up to date .*process sleep behind, which systemd kills'
  hooks_has_status brief 'up to date *$' >/dev/null

  hooks_run 'systemctl restart etcd-hooks'
  within 60 hooks_has_status daemon 'up to date .*has ended with the previous hook service'
  # A later command shows that the warning has outlasted the start.
  hooks_add_copy after 'command: setsid -f sleep 4321'
  within 60 hooks_has_status after 'systemd kills'
  hooks_has_status daemon 'has ended with the previous hook service' >/dev/null

  hooks_add_copy daemon 'command: systemd-run --quiet sleep 4321'
  within 60 hooks_run 'journalctl -u etcd-hooks | grep "daemon: its file has changed"'
  hooks_set /daemon/value 2
  within 60 hooks_has_status daemon 'up to date *$'
  hooks_remove after
}

scenario_hooks_first() { # optional
  hooks_run 'systemctl stop etcd-hooks; mv /etc/etcd/hooks.d /root/hooks.d; mkdir /etc/etcd/hooks.d /etc/etcd/hooks'
  is $'no hook has run\n\nbackups: no successful backup is recorded yet' hooks_run 'etcdctl hook status'

  hooks_add_copy idle 'command: "true"'
  hooks_run 'echo "{key: /a, reload: a}" >/etc/etcd/hooks/lost.yaml'
  says "$(hooks_run 'etcdctl doctor')" 'idle.yaml exists, but nothing runs it; use systemctl enable --now etcd-hooks'
  says "$(hooks_run 'etcdctl hook status')" 'lost.yaml is not read as a hook'
  hooks_run 'rm -r /etc/etcd/hooks /etc/etcd/hooks.d/idle.yaml'

  # The service starts without any hook, forgets the earlier ones, and runs the first that comes.
  hooks_run 'systemctl enable --now etcd-hooks'
  within 60 hooks_run '! ls /var/lib/etcd-hooks/*.status'
  hooks_add_copy early 'command: "true"'
  within 60 hooks_has_status early 'up to date'
  hooks_run 'mv /root/hooks.d/* /etc/etcd/hooks.d; rm -r /root/hooks.d'
}

# Both units pass `systemctl restart`, and then end. The first reaches its start limit, and a reload kills the second.
scenario_hooks_command_units() {
  local unit
  hooks_start_unit limited 'cat /etc/limited.conf' ExecStartPre= ExecStart= Restart=always RestartSec=0 \
    "ExecStart=/bin/sh -c 'sh /root/limited.sh start && exec sleep infinity'" '[Unit]' StartLimitIntervalSec=1h
  hooks_add_copy limited 'command: systemctl restart limited' 'healthy-for: 0'
  hooks_start_unit killed 'cat /etc/killed.conf' ExecReload= "ExecReload=/bin/sh -c 'sh /root/killed.sh reload || kill -9 \$MAINPID'"
  hooks_add_copy killed 'command: systemctl reload killed'

  for unit in limited killed; do
    within 60 hooks_has_successes "$unit" 1
    print_failure 5 hooks_run "etcdctl set /$unit/value bad --undo-on-failure" >/dev/null
    is 1 hooks_run "systemctl is-active --quiet $unit && cat /etc/$unit.conf"
    hooks_remove "$unit"
  done
}

scenario_hooks_created_unit() {
  hooks_set /created/value bad
  hooks_add created <<'HOOK'
key: /created
files:
  - {dest: /etc/created.conf, copy: /created/value}
  - dest: /etc/systemd/system/created.service
    inline: |
      [Service]
      ExecStart=/bin/sleep infinity
      [Install]
      WantedBy=multi-user.target
  - dest: /etc/systemd/system/created.timer
    inline: |
      [Timer]
      OnCalendar=yearly
      [Install]
      WantedBy=timers.target
check: test -s /etc/created.conf
restart: [created, created.timer]
verify: systemctl is-enabled created && touch /run/created.was-enabled && ! grep bad /etc/created.conf
verify-timeout: 2
healthy-for: 0
HOOK
  within 60 hooks_has_status created 'rolled back'
  within 60 hooks_run 'test -e /run/created.was-enabled && ! systemctl is-active created created.timer && ! find /etc/systemd/system | grep created'

  hooks_set /created/value good
  within 90 hooks_has_status created 'up to date'
  hooks_run 'for unit in created created.timer; do systemctl is-active $unit; systemctl is-enabled $unit; done' >/dev/null
  hooks_remove created
}

scenario_hooks_futile_actions() {
  hooks_start_unit dnsmasq 'cat /etc/dnsmasq.conf'
  hooks_add_copy dnsmasq 'reload: dnsmasq' 'healthy-for: 0'
  hooks_wait_for dnsmasq 'start 1'

  hooks_run 'echo "{key: /ready, restart: apt-daily}" >/root/job.yaml'
  says "$(hooks_run 'etcdctl hook check /root/job.yaml 2>&1')" 'inactive oneshot unit'
}

# `prepare` runs in a unit of its own, as the steps of a site do, and a health check runs in its announcer.
scenario_hooks_environment() {
  local step
  echo 'echo ~ $USER $LOGNAME >/run/$1.login' >"$(host_disk h1)/root/login.sh"
  hooks_add_copy login 'prepare: sh /root/login.sh prepare' 'command: sh /root/login.sh command'
  hooks_run 'systemd-run -q -u login-check etcdctl announce --check "sh /root/login.sh health" /alive yes'

  for step in prepare command health; do within 60 hooks_run "grep -x '/root root root' /run/$step.login"; done
  hooks_run 'systemctl stop login-check'
}

# A recent GNU tar cannot extract without openat2, which is the system call 437 on all architectures.
scenario_hooks_openat2() {
  printf '%s\n' 'import ctypes' 'how = bytes(24)' \
    'print(ctypes.CDLL(None).syscall(437, -100, b"/", how, ctypes.c_size_t(len(how))) >= 0)' >"$(host_disk h1)/root/openat2.py"
  is False hooks_run 'systemd-run -q --wait --pipe -p RestrictSUIDSGID=yes python3 /root/openat2.py'

  hooks_add_copy opener 'command: python3 /root/openat2.py >/run/opener.result'
  within 60 hooks_run 'grep -x True /run/opener.result'
  hooks_remove opener
}

# The age of a file cannot be set, so this runs the package's rule with a shorter one.
scenario_hooks_removed_files() {
  local copy='/var/lib/etcd-hooks/removed/etc/pruned.conf~'
  hooks_add_copy pruned 'prune: true' 'command: "true"'
  within 60 hooks_run 'test -e /etc/pruned.conf'
  hooks_remove pruned
  within 60 hooks_run "test -e $copy"

  hooks_run "systemd-tmpfiles --clean oxetcd.conf && test -e $copy"
  within 30 hooks_run "sed s/14d/1s/ /usr/lib/tmpfiles.d/oxetcd.conf | systemd-tmpfiles --clean - && ! test -e $copy"
}

scenario_hooks_new() {
  local mistake
  hooks_start_unit fresh 'grep port /etc/fresh.conf'
  says "$(print_failure 1 hooks_run 'etcdctl hook new fresh')" 'would run the example at once, and restart fresh.service'
  hooks_run 'etcdctl hook new fresh --dir /root/drafts; mv /root/drafts/* /etc/etcd/hooks.d' >/dev/null
  is '' hooks_run 'etcdctl hook check fresh 2>&1'
  hooks_wait_for fresh 'start port = 8080'
  hooks_set /config/fresh/port 81
  hooks_wait_for fresh 'start port = 81'

  hooks_validate /etc/etcd/hooks.d/fresh.yaml
  for mistake in s/^restart:/restrat:/ 's/^verify:.*/reload: a/' 's/^verify:.*/on-failure: undo/' s/dest:/link:/ /^key:/d; do
    hooks_run "sed '$mistake' /etc/etcd/hooks.d/fresh.yaml >/root/wrong.yaml"
    says "$(print_failure 1 hooks_validate /root/wrong.yaml)" ValidationError
    says "$(print_failure 1 hooks_run 'etcdctl hook check /root/wrong.yaml')" 'wrong.yaml:.* error'
  done
}

scenario_hooks_manual() {
  guide h1 guide/file-restart
  hooks_set /config/journal/size 500M
  within 60 hooks_run 'journalctl -u systemd-journald | grep -E "max 500(\.0)?M"'

  hooks_add_example log hooks/guide 4
  hooks_set /orders/a/1 paid
  within 60 hooks_run 'grep -x "set /orders/a/1 paid" /var/log/orders.log'

  hooks_run 'mkdir -p /etc/zookeeper/conf /srv/health; echo ok >/srv/health/health'
  hooks_start_unit zookeeper 'cat /etc/zookeeper/conf/zoo.cfg'
  hooks_set /config/zookeeper/zoo.cfg tickTime=1
  hooks_add_example zookeeper rollouts/rollouts 2
  hooks_set /config/zookeeper/zoo.cfg tickTime=2
  hooks_wait_for zookeeper 'start tickTime=2'

  hooks_start_unit web 'cat /etc/web.env /tmp/web.conf' ExecStart= 'ExecStart=python3 -m http.server -d /srv/health 8080'
  hooks_add_example web rollouts/rollouts 1
  hooks_set /config/web/threads 6
  hooks_wait_for web 'start THREADS=6'

  hooks_set /config/web/vars.yml '{workers: 1, allow: [a]}'
  hooks_add_example vars hooks/templates 2
  hooks_set /config/web/vars.yml '{workers: 4, allow: [a, b]}'
  hooks_wait_for web 'reload THREADS=6 threads 8 allow a b'
}

scenario_hooks_manual_balancers() {
  local reloads count='journalctl -u haproxy | grep -c Reloaded'
  hooks_run 'mkdir -p /srv/backend; echo ok >/srv/backend/index.html; systemctl start nginx haproxy
    systemd-run -q python3 -m http.server -d /srv/backend 8090'

  hooks_add_example shortest hooks/hooks 1
  reloads=$(hooks_run "$count")
  hooks_set /services/web/a 127.0.0.1:1
  within 60 hooks_run "[ \$($count) -gt $reloads ]"
  hooks_remove shortest

  hooks_add_example postgres hooks/templates 1
  reloads=$(hooks_run "$count")
  host_run h1 etcdctl v3 put /service/demo/members/pg1 '{"conn_url":"postgres://127.0.0.1:5432/a"}' >/dev/null
  host_run h1 etcdctl v3 put /service/demo/leader pg1 >/dev/null
  within 60 hooks_run "grep 'primary 127.0.0.1:5432' /tmp/postgres.cfg && [ \$($count) -gt $reloads ]"

  hooks_set /config/web/ticket.key secret
  hooks_set /config/web/www/index.html hello
  hooks_set /config/web/site.conf 'server { listen 82; root /srv/www; }'
  hooks_add_example pages hooks/hooks 2
  hooks_set /config/web/site.conf 'server { listen 83; root /srv/www; }'
  within 60 hooks_serves 127.0.0.1:83 hello

  # `systemctl reload` succeeds although the port is in use.
  hooks_set /config/web/site.conf 'server { listen 8090; }'
  within 60 hooks_has_status pages 'rolled back .*rejected the reload'
  # The hook would retry that file, which could fail a reload of the next hook.
  hooks_set /config/web/site.conf 'server { listen 83; root /srv/www; }'
  within 60 hooks_has_status pages 'up to date'

  hooks_add_example nginx rollouts/balancers 1
  hooks_set /services/web/a 127.0.0.1:8090
  within 60 hooks_serves 127.0.0.1 ok
  hooks_run 'systemctl stop nginx'

  hooks_set /services/web/a 127.0.0.1:1
  hooks_add_example haproxy rollouts/balancers 2
  hooks_set /services/web/a 127.0.0.1:8090
  within 60 hooks_serves 127.0.0.1 ok
}
