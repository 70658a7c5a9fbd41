# The cases `patroni` and `patroni_store` of tests/system/run: three hosts with Debian 13 follow the README of
# cloud-config/patroni-site.
# h6 is the laptop, and a client that writes all the time. Each scenario begins and ends with the committed site in force,
# one primary and two streaming replicas, so scenarios run in any order.
#
# shellcheck shell=bash

# The passwords have characters that need quoting.
PATRONI_PASSWORD='a "b" #c:d'

# patroni_boot: boot the hosts without oxetcd, Patroni, PostgreSQL and HAProxy. The image has their largest dependencies,
# which each host would otherwise unpack into memory.
patroni_boot() {
  local base host name
  base=$(hosts_site_base cloud-config/patroni-site git libllvm19 libicu76 locales python3-psycopg2 postgresql-client-17)
  for host in h1 h2 h3 h6; do
    HOSTS_BASE=$base host_make "$host"
    rm -r "$(host_disk "$host")/etc/credstore"
    for name in h1 h2 h3; do echo "$(host_address "$name") $name"; done >>"$(host_disk "$host")/etc/hosts"
  done

  # The guide copies the example from the package's documentation, which the image would leave out.
  echo 'path-include=/usr/share/doc/oxetcd/*' >>"$(host_disk h6)/etc/dpkg/dpkg.cfg.d/test"
  cp tests/system/writer.py "$(host_disk h6)/root"
  site_make_laptop h1 h2 h3
  shop_equip_laptop

  for host in h1 h2 h3 h6; do host_start "$host"; done
  for host in h1 h2 h3 h6; do host_wait "$host"; done
}

patroni_run() { host_run h6 bash -o pipefail -ec "cd ~/db; $1"; }
patroni_guide() { GUIDE_SETUP='cd db' guide h6 "$@" >/dev/null; }
patroni_sql() { host_run "$1" /usr/lib/postgresql/17/bin/psql -XAtq "host=$(host_address "$1") user=postgres password='$PATRONI_PASSWORD'" -c "$2"; }

# The database's state, as PostgreSQL and the journals report it. oxetcd is not asked.

# patroni_list_primaries: print the hosts whose PostgreSQL accepts writes.
patroni_list_primaries() {
  local host
  for host in h1 h2 h3; do
    [ "$(patroni_sql "$host" 'SELECT pg_is_in_recovery()' 2>/dev/null)" != f ] || echo "$host"
  done
}

patroni_list_others() { printf '%s\n' h1 h2 h3 | grep -vxF "$(printf '%s\n' "$@")"; }

# patroni_is_settled: whether exactly one host is the primary, the others stream from it, and each HAProxy leads to it.
patroni_is_settled() {
  local primary host
  primary=$(patroni_list_primaries)
  [[ $primary = h[123] ]] || { echo "primaries: $primary"; return 1; }
  [ "$(patroni_sql "$primary" "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'")" = 2 ] || return 1

  for host in h1 h2 h3; do
    [ "$(host_run h6 "PGPASSWORD=$PATRONI_PASSWORD" /usr/lib/postgresql/17/bin/psql -XAt -h "$host" -p 5000 -U postgres \
      -c 'SELECT inet_server_addr()')" = "$(host_address "$primary")" ] || { echo "$host leads elsewhere"; return 1; }
  done
}

# patroni_print_timeline: print the primary's timeline, which each promotion raises.
patroni_print_timeline() {
  echo $((16#$(patroni_sql "$(patroni_list_primaries)" 'SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)')))
}

# patroni_list_restarts SINCE: print a host for each stop of Patroni, in their order. All hosts have the same clock.
patroni_list_restarts() {
  local host
  for host in h1 h2 h3; do
    journalctl -q -D "$(host_disk "$host")/var/log/journal" -o short-unix --since "@$1" UNIT=patroni.service
  done | sort -n | awk '$4 == "Stopping" { print $2 }' | xargs
}

# patroni_switch_over HOST: make a host the primary.
patroni_switch_over() {
  [ "$(patroni_list_primaries)" != "$1" ] || return 0
  says "$(print_failure 0 host_run "$1" patronictl -c /etc/patroni/config.yml switchover --candidate "$1" --force)" 'Successfully switched over'
}

# The client.

patroni_acknowledged() { echo "$(host_disk h6)/root/acknowledged"; }
patroni_has_writes() { [ "$(wc -l <"$(patroni_acknowledged)")" -ge "$1" ]; }
patroni_await_writes() { within 60 patroni_has_writes $(($(wc -l <"$(patroni_acknowledged)") + 5)); }

# patroni_start_writer [HOSTS PORT]: start the client, by default with the balancers of the guide.
patroni_start_writer() {
  within 120 patroni_is_settled
  patroni_sql "$(patroni_list_primaries)" 'SET client_min_messages = error; CREATE TABLE IF NOT EXISTS writes (id bigint PRIMARY KEY)'

  host_run h6 'systemctl stop writer 2>/dev/null; : >~/acknowledged'
  host_run h6 systemd-run -q --unit writer -p StandardOutput=append:/root/acknowledged -p StandardError=journal \
    -E "PGPASSWORD=$PATRONI_PASSWORD" python3 /root/writer.py "host=${1:-h1,h2,h3} port=${2:-5000} user=postgres connect_timeout=2 tcp_user_timeout=5000"
  patroni_await_writes
}

# patroni_check_writes: stop the client once it writes again, and check that the only primary has each acknowledged row.
patroni_check_writes() {
  local stored lost
  within 120 patroni_is_settled
  patroni_await_writes
  host_run h6 systemctl stop writer

  stored=$(patroni_sql "$(patroni_list_primaries)" 'SELECT id FROM writes ORDER BY id')
  lost=$(comm -23 <(sort "$(patroni_acknowledged)") - <<<"$stored" | wc -l)
  awk -v lost="$lost" 'NR > 1 && $1 - last > pause { pause = $1 - last } { last = $1 }
    END { printf "  %d of %d acknowledged writes were lost; the longest pause was %.1f s\n", lost, NR, pause / 1000; exit pause > 60000 }' \
    "$(patroni_acknowledged)" || fail "the client could not write for a minute"
  [ "$lost" = 0 ] || fail "the database has lost writes"
}

# The cloud-config.

patroni_install() {
  print_failure 0 host_run "$1" "apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends ${*:2}" >/dev/null
}

# patroni_start_by_hand HOST: install Patroni as a reader would who takes only the store from the guide.
patroni_start_by_hand() {
  local disk
  disk=$(host_disk "$1")
  cp -r cloud-config/patroni-site/services/pg-common/files/. "$disk"
  patroni_install "$1" postgresql-17 patroni python3-etcd

  cp "$(host_disk h1)"/root/patroni/etcd.* "$disk/etc/patroni"
  guide "$1" patroni/etcd3
  cat "$disk/root/etcd3.yml" - >"$disk/etc/patroni/config.yml" <<END
scope: main
name: $1
restapi: {listen: '0.0.0.0:8008', connect_address: '$(host_address "$1"):8008'}
bootstrap: {dcs: {}}
postgresql:
  listen: 0.0.0.0:5432
  connect_address: $(host_address "$1"):5432
  bin_dir: /usr/lib/postgresql/17/bin
  data_dir: /var/lib/postgresql/17/main
  authentication:
    superuser: {username: postgres, password: '$PATRONI_PASSWORD'}
    replication: {username: replicator, password: replica}
  basebackup: {checkpoint: fast}
  pg_hba: [host all all all scram-sha-256, host replication all all scram-sha-256]
END
  host_run "$1" 'chown postgres /etc/patroni/etcd.*; systemctl start patroni'
}

patroni_has_primary() { [ "$(patroni_list_primaries)" = "$1" ]; }

case_patroni_store() { # optional
  local host secret
  patroni_boot
  for host in h1 h2 h3; do
    install "$host"
    patroni_install "$host" haproxy
    secret=${secret:-$(host_run h1 etcdctl secret new)}
    sed "s/10\.0\.0\./$HOSTS_NET.1/g; s/@SECRET@/$secret/" cloud-config/patroni.yaml >"$(host_disk "$host")/root/patroni.yaml"
    guide "$host" patroni/store >/dev/null
  done
  within 60 host_run h1 etcdctl cluster-health
  guide h1 patroni/client >/dev/null

  patroni_start_by_hand h1
  within 120 patroni_has_primary h1
  for host in h2 h3; do patroni_start_by_hand "$host"; done
  patroni_start_writer
  guide h3 patroni/leader >/dev/null

  patroni_switch_over h2
  within 120 patroni_is_settled
  is h2 patroni_list_primaries
  patroni_check_writes

  patroni_check_implied_guards
}

patroni_follows() { host_run "$1" "tail -n 1 /run/followed | grep -w $2 && etcdctl hook status | grep -E '^follower .*$3'"; }

# A hook with `verify` implies turns and a rollback, and neither may delay a failover or take it back.
patroni_check_implied_guards() {
  local host former next since
  former=$(patroni_list_primaries)
  next=$(patroni_list_others "$former" | head -n 1)
  host_run h1 etcdctl v3 put /config/follower good >/dev/null
  for host in h1 h2 h3; do
    host_run "$host" 'cat >/root/draft && mv /root/draft /etc/etcd/hooks.d/follower.yaml' <<'END'
api: v3
key: [/config/follower, /service/main]
templates: [{dest: /etc/follower.conf, inline: "{{ get('/config/follower') }} {{ get('/service/main/leader', 'none') }}\n"}]
command: echo $(date +%s) $(cat /etc/follower.conf) >>/run/followed
verify: grep -q ^good /etc/follower.conf
verify-timeout: 5
END
  done
  for host in h1 h2 h3; do within 120 patroni_follows "$host" "$former" 'up to date'; done

  # Fail over during a halt, in which no host gets a turn, and one has rolled back.
  host_run h1 etcdctl v3 put /config/follower bad >/dev/null
  within 120 host_run h1 "etcdctl rollout status /config/follower --api v3 | grep 'rolled back'"
  patroni_switch_over "$next"
  for host in h1 h2 h3; do within 60 patroni_follows "$host" "$next" ''; done
  host_run h1 etcdctl v3 put /config/follower good >/dev/null

  since=$(for host in h1 h2 h3; do host_run "$host" "grep -w -m 1 $next /run/followed"; done | cut -d ' ' -f 1 | sort -n | xargs)
  [ $((${since##* } - ${since%% *})) -lt 10 ] || fail "the hosts have followed in turns, at $since"
  for host in h1 h2 h3; do
    within 120 patroni_follows "$host" "$next" 'up to date'
    is '' host_run "$host" "sed -n '/ $next\$/,\$p' /run/followed | grep -w $former || true"
    host_run "$host" rm /etc/etcd/hooks.d/follower.yaml
  done
}

# The site.

# patroni_write_secrets REPLICATION_PASSWORD: write the file that the laptop's sops prints.
patroni_write_secrets() {
  {
    echo "superuser_password: '$PATRONI_PASSWORD'"
    echo "replication_password: '$1'"
    echo "api_password: 'api $PATRONI_PASSWORD'"
    echo 'etcd_key: |'
    sed 's/^/  /' "$(host_disk h6)/root/patroni/etcd.key"
  } >"$(host_disk h6)/root/secrets.yaml"
}

# patroni_try_apply STATUS: apply the checkout, check the exit status, and print the output. The laptop keeps it in ~/apply.log.
patroni_try_apply() { print_failure "$1" patroni_run "$(guide_text patroni/apply) 2>&1 | tee -a ~/apply.log"; }

# patroni_apply: apply the edits, and commit them once they are in force.
patroni_apply() {
  patroni_try_apply 0 >/dev/null
  patroni_run 'git add -A; git commit -q --allow-empty -m Edit'
}

patroni_print_buffers() { sed -n 's/.*shared_buffers: \([0-9]*\)MB.*/\1/p' "$(host_disk h6)/root/db/site.yaml"; }

# patroni_edit: change a setting that needs a restart of PostgreSQL.
patroni_edit() { patroni_run "sed -i 's/shared_buffers: [0-9]*/shared_buffers: $(($(patroni_print_buffers) + 1))/' site.yaml"; }

# patroni_check_running: check that each PostgreSQL runs with the checkout's setting, and that `status` agrees.
patroni_check_running() {
  local host
  within 120 patroni_is_settled
  for host in h1 h2 h3; do is "$(patroni_print_buffers)MB" patroni_sql "$host" 'SHOW shared_buffers'; done
  within 60 patroni_run 'etcdctl status .'
}

# patroni_begin: note the state against which a scenario or a round compares.
patroni_begin() {
  patroni_since=$EPOCHREALTIME
  patroni_primary=$(patroni_list_primaries)
  patroni_timeline=$(patroni_print_timeline)
}

patroni_end() {
  patroni_check_writes
  patroni_check_running
  print_failure 0 patroni_run 'etcdctl plan . --strict --secrets ~/secrets.yaml' >/dev/null
}

# patroni_check_rollout: check that each host has restarted once, the primary last, and that at most one failover followed.
patroni_check_rollout() {
  local order failovers
  patroni_check_running
  order=$(patroni_list_restarts "$patroni_since")
  failovers=$(($(patroni_print_timeline) - patroni_timeline))
  echo "  primary $patroni_primary, restarts $order, failovers $failovers"

  [ "$(xargs -n 1 <<<"$order" | sort | xargs)" = 'h1 h2 h3' ] || fail "not each host has restarted once"
  [ "${order##* }" = "$patroni_primary" ] || fail "the primary has not restarted last"
  [ "$failovers" -le 1 ] || fail "more than one failover"
}

# patroni_check_same_primary: check that the primary has kept its role all the time, and has not restarted.
patroni_check_same_primary() {
  is "$patroni_primary" patroni_list_primaries
  is "$patroni_timeline" patroni_print_timeline
  is t patroni_sql "$patroni_primary" "SELECT pg_postmaster_start_time() < to_timestamp($patroni_since)"
}

case_patroni() { # optional
  patroni_boot
  install h6
  host_run h6 systemctl disable --now -q etcd

  guide h6 patroni/init >/dev/null
  patroni_guide patroni/certificate
  patroni_write_secrets "r $PATRONI_PASSWORD"
  patroni_run 'git init -q -b main'
  patroni_apply

  patroni_start_writer
  patroni_end
  patroni_switch_over h1
  patroni_check_running
  within 30 patroni_guide patroni/status
  is 401 host_run h1 "curl -s -o /dev/null -w '%{http_code}' -X POST http://$(host_address h1):8008/reload"
  touch "$HOSTS_STATE/ready-patroni"
}

# Each host is the primary in one of the first three rounds. Later rounds take the primary that Patroni has chosen.
scenario_patroni_changes() {
  local round
  patroni_start_writer
  for round in $(seq "${PATRONI_CHANGES:-10}"); do
    [ "$round" -gt 3 ] || patroni_switch_over "h$round"
    patroni_check_running

    patroni_begin
    patroni_edit
    patroni_apply
    patroni_check_rollout
    patroni_await_writes
  done
  patroni_end
}

patroni_has_restarts() { [ "$(patroni_list_restarts "$patroni_since" | wc -w)" -ge "$1" ]; }

# patroni_streams_again HOST: whether a replica has restarted, and streams.
patroni_streams_again() {
  local has_restarted="pg_postmaster_start_time() > to_timestamp($patroni_since)"
  [ "$(patroni_sql "$1" "SELECT $has_restarted FROM pg_stat_wal_receiver WHERE status = 'streaming'")" = t ]
}

# While the canary holds, the other replica becomes the primary. That host was next, and must now go last.
# The switchover also interrupts the canary's replication, which must not fail the change.
scenario_patroni_switchover() {
  local apply canary successor
  patroni_start_writer
  patroni_begin

  # Lengthen the hold, so that the switchover falls into it on a slow machine too.
  patroni_run 'echo "canary-healthy-for: 40" >>services/patroni/service.yaml'
  patroni_edit
  patroni_apply &
  apply=$!
  within 90 patroni_has_restarts 1
  canary=$(patroni_list_restarts "$patroni_since")
  [ "$canary" != "$patroni_primary" ] || fail "the primary is the canary"
  within 60 patroni_streams_again "$canary"
  # Let the canary pass its check, which begins the hold.
  sleep 5

  successor=$(patroni_list_others "$canary" "$patroni_primary")
  patroni_switch_over "$successor"
  is "$canary" patroni_list_restarts "$patroni_since"
  patroni_primary=$successor
  patroni_timeline=$((patroni_timeline + 1))

  wait "$apply"
  patroni_check_rollout
  patroni_run 'sed -i /^canary-healthy-for/d services/patroni/service.yaml'
  patroni_apply
  patroni_end
}

patroni_status_says() { grep -E -- "$1" <<<"$(patroni_run 'etcdctl status patroni' 2>&1)"; }

# A restart of either remaining host would leave one instance of three. The change goes on when the replica is back.
scenario_patroni_dead_replica() {
  local dead apply
  patroni_start_writer
  patroni_begin
  dead=$(patroni_list_others "$patroni_primary" | sed -n 1p)
  host_crash "$dead"
  # The rules act on what the leader knows.
  within 90 patroni_status_says "$dead silent"

  patroni_edit
  patroni_apply &
  apply=$!
  within 90 patroni_status_says 'min-healthy'
  # Outlast the dead host's key in Patroni.
  sleep 30
  patroni_status_says "$dead is silent, and patroni must keep 2 of 3" >/dev/null || fail "status does not say why the change waits"
  is '' patroni_list_restarts "$patroni_since"
  patroni_check_same_primary
  patroni_await_writes

  host_boot "$dead"
  wait "$apply"
  patroni_check_rollout
  patroni_end
}

# The same password is wrong before the database knows it, and right afterwards.
scenario_patroni_password() {
  local said restarts password=new$RANDOM
  patroni_start_writer
  patroni_begin
  patroni_write_secrets "$password"

  said=$(patroni_try_apply 5)
  says "$said" 'was undone'
  within 120 patroni_is_settled
  restarts=$(patroni_list_restarts "$patroni_since")
  [ "$restarts" = "${restarts%% *} ${restarts%% *}" ] || fail "the restarts were $restarts, and not a change and a rollback of one replica"
  patroni_check_same_primary

  patroni_begin
  patroni_sql "$patroni_primary" "ALTER ROLE replicator PASSWORD '$password'"
  patroni_apply
  patroni_check_rollout
  patroni_end
}

scenario_patroni_hand_edit() {
  patroni_start_writer
  patroni_begin
  host_run "$patroni_primary" 'echo "# checked" >>/etc/patroni/config.yml'

  within 90 host_run "$patroni_primary" '! grep -q "# checked" /etc/patroni/config.yml'
  within 60 patroni_status_says '/etc/patroni/config.yml'
  # A restart would follow the restored file within a few seconds.
  sleep 20
  is '' patroni_list_restarts "$patroni_since"
  patroni_check_same_primary
  patroni_end
}

# The guide's balancer follows Patroni's own key. The next scenarios use one that follows the announcements and asks each
# instance for its role, as is usual with Sentinel. That one loses the database when the primary is withdrawn.

# patroni_add_edge: run that balancer on a replica's host and a small disk, and let the client write through it.
patroni_add_edge() {
  local service
  service=$(host_disk h6)/root/db/services/edge
  within 120 patroni_is_settled
  patroni_edge=$(patroni_list_others "$(patroni_list_primaries)" | sed -n 1p)
  host_run "$patroni_edge" 'mkdir -p /srv/edge; mountpoint -q /srv/edge || mount -t tmpfs -o size=64k,mode=755 edge /srv/edge'

  mkdir -p "$service"/files/{srv/edge,etc/systemd/system}
  printf '%s\n' 'after: [haproxy]' 'reload: edge' 'port: 5001' >"$service/service.yaml"
  cat >"$service/files/etc/systemd/system/edge.service" <<'END'
[Service]
Type=notify
ExecStart=/usr/sbin/haproxy -Ws -f /srv/edge/haproxy.cfg
ExecReload=/bin/sh -c 'kill -USR2 $MAINPID'
[Install]
WantedBy=multi-user.target
END
  cat >"$service/files/srv/edge/haproxy.cfg.j2" <<'END'
listen postgres
  bind :5001
  timeout connect 3s
  timeout client 1h
  timeout server 1h
  timeout check 5s
  option httpchk GET /primary
{% for backend in backends('patroni') %}
  server {{ backend.name }} {{ backend.endpoint.split(':')[0] }}:5432 check port 8008 inter 1s
{% endfor %}
END
  patroni_run "sed -i '/^groups:/a\\  edge: {hosts: [$patroni_edge], services: [edge]}' site.yaml; git add -A"
  patroni_apply

  within 60 patroni_status_says "$(patroni_list_primaries) \(primary\)" >/dev/null
  patroni_start_writer "$patroni_edge" 5001
  patroni_begin
}

patroni_remove_edge() {
  patroni_check_writes
  patroni_run "sed -i '/^  edge:/d' site.yaml; git rm -qr services/edge"
  patroni_apply
  patroni_check_running
}

# patroni_check_no_outage: check that the client has written without a pause of 10 s, to the same primary, and still does.
patroni_check_no_outage() {
  patroni_await_writes
  awk 'NR > 1 && $1 - last >= 10000 { exit 1 } { last = $1 }' "$(patroni_acknowledged)" || fail "the client could not write for 10 s"
  grep -q "server $patroni_primary " <<<"$(host_run "$patroni_edge" cat /srv/edge/haproxy.cfg)" || fail "the balancer has dropped the primary"
  patroni_check_same_primary
}

# The primary is drained, and taken out of its group.
scenario_patroni_withdrawal() {
  local others
  patroni_add_edge
  says "$(print_failure 4 host_run h1 etcdctl host drain "$patroni_primary")" 'switch over first'

  others=$(patroni_list_others "$patroni_primary" | paste -sd ,)
  patroni_run "sed -i 's/hosts: \[h1, h2, h3\]/hosts: [$others]/' site.yaml"
  # Two hosts could never spare one for a majority, so the site would be refused for that.
  patroni_run 'sed -i /^min-healthy/d services/patroni/service.yaml'
  says "$(patroni_try_apply 4)" "$patroni_primary has the primary of patroni"
  patroni_run 'git checkout -q .'

  # Outlast the TTL of an announcement.
  sleep 15
  patroni_check_no_outage
  patroni_remove_edge
}

scenario_patroni_stopped_etcd() {
  patroni_add_edge
  host_run "$patroni_primary" systemctl stop etcd
  # Outlast the TTL of an announcement, and the lease of Patroni.
  sleep 40
  patroni_check_no_outage

  host_run "$patroni_primary" systemctl start etcd
  patroni_check_running
  patroni_check_no_outage
  patroni_remove_edge
}

patroni_has_postponed_turn() { host_run "$1" journalctl -q -u etcd-hooks --since "@$patroni_since" | grep 'postponed: .*edge'; }

scenario_patroni_full_balancer() {
  local apply host
  patroni_add_edge
  host_run "$patroni_edge" '! cat /dev/zero >/srv/edge/ballast 2>/dev/null'

  patroni_edit
  print_failure 0 patroni_run 'etcdctl apply . --timeout 900s' >/dev/null &
  apply=$!
  for host in $(patroni_list_others "$patroni_primary"); do within 120 patroni_has_postponed_turn "$host" >/dev/null; done
  # Outlast the 30 s for which the primary waits for an absent replica.
  sleep 45
  ! patroni_has_postponed_turn "$patroni_primary" || fail "the primary has had a turn"
  is '' patroni_list_restarts "$patroni_since"
  patroni_check_no_outage

  host_run "$patroni_edge" rm /srv/edge/ballast
  wait "$apply"
  patroni_check_rollout
  patroni_remove_edge
}

patroni_is_leader() { [ "$(host_run h1 etcdctl v3 get /service/main/leader --print-value-only)" = "$1" ]; }

# patroni_check_store: check that Patroni uses the new cluster, by a switchover that needs all three hosts and their hooks.
patroni_check_store() {
  local successor
  successor=$(patroni_list_others "$(patroni_list_primaries)" | sed -n 1p)
  # A replica seeks no promotion until the last message of the failsafe mode has expired.
  within 60 host_run "$successor" 'curl -fs http://127.0.0.1:8008/patroni | grep -qv failsafe_mode_is_active'
  patroni_switch_over "$successor"
  within 120 patroni_is_settled
  is "$successor" patroni_list_primaries
}

# patroni_outlast_lease: leave Patroni without a store for longer than its lease, and check that the primary still takes writes.
patroni_outlast_lease() {
  sleep 35
  patroni_await_writes
  patroni_check_same_primary
}

patroni_print_credentials() { cat "$HOSTS_STATE"/h[123]/root/etc/patroni/etcd.* | cksum; }

scenario_patroni_rebuild() {
  local host credentials
  patroni_start_writer
  patroni_begin
  credentials=$(patroni_print_credentials)

  for host in h1 h2 h3; do host_run "$host" 'systemctl stop etcd && find /var/lib/etcd -mindepth 1 -delete'; done
  patroni_outlast_lease

  patroni_run 'cd; cp .config/etcdctl/sites/production/fleet.secret .; rm -rf db.git; mv db db.git'
  says "$(guide h6 backup/rebuild git@example.com:ops=/root shop=db)" 'accept-client patroni'
  patroni_guide patroni/accept

  within 90 patroni_is_leader "$patroni_primary"
  is '' patroni_list_restarts "$patroni_since"
  patroni_check_same_primary
  patroni_check_store
  is "$credentials" patroni_print_credentials
  patroni_end
}

# The backup names a former primary as the leader, and has an earlier version of the site.
scenario_patroni_restore() {
  local backup credentials former
  patroni_start_writer
  credentials=$(patroni_print_credentials)
  former=$(patroni_list_primaries)
  backup=$(recovery_fetch_backup)

  patroni_edit
  patroni_apply
  patroni_switch_over "$(patroni_list_others "$former" | sed -n 1p)"
  patroni_check_running

  patroni_begin
  site_empty_members
  patroni_outlast_lease
  says "$(recovery_restore "$backup")" 'left out' 'v3 "?/service/main/leader'
  patroni_guide backup/login

  # The hosts go back to the site of the backup, which is a rollout too.
  patroni_run 'git revert --no-commit HEAD'
  within 300 patroni_has_restarts 3
  patroni_check_rollout

  patroni_begin
  patroni_run 'git reset -q --hard'
  patroni_apply
  patroni_check_rollout
  is "$credentials" patroni_print_credentials
  patroni_end
}
