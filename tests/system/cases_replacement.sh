# The cases `replaced_by_name` and `replaced_by_token` of tests/system/run: the guide replaceable-hosts.md in a cloud that
# replaces every host. Hosts boot with cloud-init from one image, and nobody logs in to a member or a worker to help it.
#
# n1, n2, ... are members, and w31, w32, ... workers; no name or address is used twice. lb61 is the load balancer.
# ops62 is the cloud's DNS server, the discovery service and the administrator's laptop.
#
#   REPLACE_ROUNDS=6      how often a member and a worker are replaced; six rounds replace each host twice
#   REPLACE_INTERVAL=120  the seconds from the start of one round to that of the next
#   REPLACE_SETTLE=900    the seconds after the last round at which the fleet must be clean
#
# shellcheck shell=bash

CLOUD_NAME=members.example.internal

# cloud_state NAME: print the path of a file with the state of the cloud, which the scenarios share.
cloud_state() { echo "$(host_disk ops62)/root/$1"; }

# cloud_list members|workers: print the hosts of a group that exist, the oldest first.
cloud_list() { cat "$(cloud_state "$1")"; }

# cloud_note TEXT: add a line to the log of events, which begins with the time.
cloud_note() { echo "$EPOCHSECONDS $*" >>"$(cloud_state events)"; }

# cloud_admin COMMANDS: run commands on the laptop, with the guide's profile.
cloud_admin() { host_run ops62 "cd /root; . ./profile; $1"; }

# cloud_guide PAGE/NAME: run a block of the guide on the laptop.
cloud_guide() { GUIDE_SETUP='. ./profile' guide ops62 "$1"; }

# cloud_publish HOST...: make the members' name list these hosts.
cloud_publish() {
  local host
  for host; do echo "$(host_address "$host") $CLOUD_NAME"; done >"$(cloud_state records)"
  host_run ops62 systemctl kill --signal HUP dns
}

# shellcheck disable=SC2046 # One word for each host.
cloud_publish_members() { cloud_publish $(cloud_list members); }

# cloud_make HOST FILE: create a host from the image, with a user-data file from the laptop.
cloud_make() {
  local disk
  HOSTS_BASE=$(cat "$(cloud_state image)") host_make "$1"
  disk=$(host_disk "$1")
  rm "$disk/etc/credstore/etcd.peer-secret"
  echo "nameserver $(host_address ops62)" >"$disk/etc/resolv.conf"
  seed "$1" <"$(cloud_state "$2")"
}

# cloud_create members|workers: boot a further host of a group, without waiting for it. A member's record comes a moment later.
cloud_create() {
  local prefix=n first=1 file=user-data.yaml host
  [ "$1" = members ] || prefix=w first=31 file=web.yaml
  host=$prefix$((first + $(grep -c " created $prefix" "$(cloud_state events)" || true)))

  cloud_make "$host" "$file"
  echo "$host" >>"$(cloud_state "$1")"
  cloud_note "created $host"
  host_start "$host"
  [ "$1" != members ] || echo "$(host_address "$host") $CLOUD_NAME" >>"$(cloud_state records)"
  host_run ops62 systemctl kill --signal HUP dns
}

# cloud_destroy HOST killed|powered-off: end a host, and keep its journal and its record of starts. Its DNS record lingers.
cloud_destroy() {
  local init disk
  init=$(host_init "$1") disk=$(host_disk "$1")
  if [ "$2" = killed ]; then
    # Cut it off first, because a destroyed machine closes no connection.
    host_cut "$1"
    cloud_note "$2 $1 $(host_address "$1")"
    host_crash "$1"
  else
    cloud_note "$2 $1 $(host_address "$1")"
    host_run "$1" systemctl poweroff || true
    wait_gone "$init"
  fi

  sed -i "/^$1\$/d" "$(cloud_state members)" "$(cloud_state workers)"
  journalctl --quiet --directory "$disk/var/log/journal" -o short-precise >"$(cloud_state "$1.journal")" || true
  [ ! -e "$disk/var/log/web-starts" ] || cp "$disk/var/log/web-starts" "$(cloud_state "$1.starts")"
  host_end "$1"
}

# cloud_make_image: take the image as the guide says. It also has the laptop's SSH key, and a probe in the service's unit.
cloud_make_image() {
  local disk
  HOSTS_BASE=$(hosts_cloud_base)
  host_make b63
  disk=$(host_disk b63)
  mkdir -p "$disk/etc/systemd/system/web.service.d" "$disk/root/.ssh"
  cp "$(cloud_state .ssh/id_ed25519.pub)" "$disk/root/.ssh/authorized_keys"
  # The probe records the settings of each start, and delays the start while /run/hold exists.
  cat >"$disk/etc/systemd/system/web.service.d/probe.conf" <<'END'
[Service]
ExecStartPre=+/bin/sh -c 'cat /etc/web.env >>/var/log/web-starts; while [ -e /run/hold ]; do touch /run/held; sleep 1; done'
END
  host_boot b63
  install b63
  within 60 has_voters b63 1
  image_take b63
  echo "$HOSTS_BASE" >"$(cloud_state image)"
}

# cloud_begin: boot the laptop with its DNS server, make the image, and write the user-data.
cloud_begin() {
  local block
  HOSTS_BASE=$(hosts_derive dns-1 true dnsmasq-base python3) install_on_disk ops62
  rm "$(host_disk ops62)/etc/credstore/etcd.peer-secret"
  systemctl --root "$(host_disk ops62)" disable --quiet etcd
  echo "nameserver $(host_address ops62)" >"$(host_disk ops62)/etc/resolv.conf"
  cp tests/system/load.py "$(cloud_state load.py)"
  host_boot ops62
  host_run ops62 "cd /root; touch records members workers events profile
    ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; echo 'StrictHostKeyChecking accept-new' >.ssh/config
    systemd-run --quiet --unit dns dnsmasq --keep-in-foreground --user=root --no-resolv --no-hosts --local=/#/ \
      --addn-hosts=/root/records --host-record=www.example.internal,$(host_address lb61)"
  cloud_make_image

  for block in user-data secret worker; do guide ops62 "three-hosts/$block"; done
  cloud_guide replaceable-hosts/name
}

# cloud_boot_fleet: follow the rest of the guide, up to its first change.
cloud_boot_fleet() {
  local host hooks
  for _ in 1 2 3; do cloud_create members; done
  for host in $(cloud_list members); do within 180 has_voters "$host" 3; done
  cloud_guide replaceable-hosts/certificate >/dev/null
  guide_text replaceable-hosts/profile >"$(cloud_state profile)"

  cloud_guide replaceable-hosts/token
  for _ in 1 2 3; do cloud_create workers; done
  cloud_make lb61 worker.yaml
  systemctl --root "$(host_disk lb61)" enable --quiet nginx
  host_start lb61
  for host in $(cloud_list workers); do within 180 cloud_admin "etcdctl host show $host | grep /hooks/web"; done
  cloud_guide replaceable-hosts/service
  cloud_guide replaceable-hosts/apply >/dev/null

  hooks=$(host_disk lb61)/etc/etcd/hooks.d
  # shellcheck disable=SC2016 # The backticks are the fence of a block.
  print_section docs/rollouts/balancers.md nginx | sed -n '/^```yaml$/,/^```$/{/^```/d; s/example\.com/example.internal/; p}' >"$hooks/nginx.new"
  mv "$hooks/nginx.new" "$hooks/nginx.yaml"
  within 60 cloud_serves hello
  cloud_guide replaceable-hosts/change >/dev/null
  within 20 cloud_serves welcome
  cloud_guide replaceable-hosts/health >/dev/null
}

# cloud_serves GREETING: whether the balancer has exactly the workers that exist as its backends, and each has this greeting.
cloud_serves() {
  local host
  diff <(sed -n 's/^ *server \(.*\):8080;/\1/p' "$(host_disk lb61)/etc/nginx/conf.d/web.conf" | sort) \
    <(for host in $(cloud_list workers); do host_address "$host"; done | sort) &&
    diff <(host_run ops62 curl -s -m 5 'http://www.example.internal/?[1-12]' | sort -u) \
      <(cloud_list workers | sed "s/\$/ says $1/" | sort)
}

# cloud_is_clean: whether doctor passes, and the cluster knows exactly the hosts that exist.
cloud_is_clean() {
  cloud_admin 'etcdctl doctor' &&
    diff <(cloud_admin 'etcdctl host list' | awk '$1 ~ /^(n|w|lb)[0-9]+$/ { print $1 }' | sort) \
      <({ cloud_list members; cloud_list workers; echo lb61; } | sort)
}

# cloud_check_change GREETING: check that a good change reaches all workers.
cloud_check_change() {
  cloud_admin "etcdctl --timeout 180s set /config/web/greeting $1 --undo-on-failure" >"$(cloud_state change.out)" 2>&1 ||
    fail "the change has failed: $(cat "$(cloud_state change.out)")"
  within 30 cloud_serves "$1"
}

# cloud_check_new_worker GREETING: boot a worker, and check that it serves this greeting within 10 s of the start of oxetcd.
cloud_check_new_worker() {
  local host booted=${EPOCHREALTIME/./} started served
  cloud_create workers
  host=$(cloud_list workers | tail -n 1)
  within 90 curl --noproxy '*' -fsS -m 1 "http://$(host_address "$host"):8080/"
  served=${EPOCHREALTIME/./}

  is "$host says $1" curl --noproxy '*' -fsS "http://$(host_address "$host"):8080/"
  started=$(host_run "$host" journalctl -q -o short-unix -u etcd-cloudinit -b | sed -n '1s/\.\([0-9]*\) .*/\1/p')
  echo "  $host served $(((served - booted) / 1000)) ms after its boot, and $(((served - started) / 1000)) ms after the start of oxetcd"
  [ $((served - started)) -le 10000000 ] || fail "$host has taken more than 10 s"
}

# cloud_write: write a key through the name every second. Print the time, the number and whether the write was acknowledged.
cloud_write() {
  # shellcheck disable=SC2016 # The shell on the laptop expands them.
  cloud_admin 'number=0; while [ ! -e stop ]; do
    number=$((number + 1)) result=acknowledged
    etcdctl set /app/writes/$number yes >/dev/null 2>>writes.errors || result=failed
    echo "$(date +%s) $number $result"; sleep 1
  done'
}

# cloud_change: make a good and a bad change in turn. Print the kind, the times of the start and the end, and the exit status.
cloud_change() {
  local number=0 started status
  until [ -e "$(cloud_state stop)" ]; do
    number=$((number + 1)) started=$EPOCHSECONDS status=0
    # No host has an address of 192.0.2.0/24, so the service cannot listen there.
    if ((number % 2)); then set -- good "greeting hello-$number"; else set -- bad "listen 192.0.2.$number"; fi
    cloud_admin "date; etcdctl --timeout 300s set /config/web/$2 --undo-on-failure" >>"$(cloud_state changes.out)" 2>&1 || status=$?
    echo "$1 $started $EPOCHSECONDS $status"
    sleep 11
  done
}

# cloud_replace members|workers HOW ORDER: replace the oldest host of a group. ORDER says which comes first, old or new.
cloud_replace() {
  local old
  old=$(cloud_list "$1" | head -n 1)
  if [ "$3" = new ]; then
    cloud_create "$1"
    sleep 20
    cloud_destroy "$old" "$2"
  else
    cloud_destroy "$old" "$2"
    sleep 10
    cloud_create "$1"
  fi
}

# cloud_print_clusters HOST...: print the ids of the clusters of which these hosts are members.
cloud_print_clusters() {
  local host
  for host; do sed -n 's/^cluster \(.*[^0].*\)/\1/p' "$(host_disk "$host")/var/lib/etcd/member" 2>/dev/null || true; done | sort -u
}

# cloud_replace_all: replace a member and a worker in each round, under writes, requests and changes.
# shellcheck disable=SC2046,SC2086 # One word for each host, and two for each way.
cloud_replace_all() {
  local ways=('killed new' 'powered-off old' 'killed old' 'powered-off new' 'killed new' 'powered-off old')
  local round started cluster jobs=() host
  cluster=$(cloud_print_clusters $(cloud_list members))
  host_run ops62 'cd /root; rm -f stop; systemd-run --quiet --unit load -p StandardOutput=truncate:/root/requests python3 /root/load.py www.example.internal'
  : >"$(host_disk lb61)/var/log/nginx/error.log"
  cloud_note began
  cloud_write >"$(cloud_state writes)" &
  jobs+=($!)
  cloud_change >"$(cloud_state changes)" &
  jobs+=($!)

  for ((round = 0; round < ${REPLACE_ROUNDS:-6}; round++)); do
    started=$SECONDS
    cloud_replace members ${ways[round % 6]}
    cloud_replace workers ${ways[(round + 1) % 6]}
    cloud_publish_members
    while ((SECONDS < started + ${REPLACE_INTERVAL:-120})); do sleep 1; done

    # These checks only look, and do not delay the next round.
    is "$cluster" cloud_print_clusters $(cloud_list members)
    for host in $(cloud_list members); do
      has_voters "$host" 3 || fail "round $round: $host: $(host_run "$host" systemctl show -P StatusText etcd)"
    done
  done

  started=$SECONDS
  host_run ops62 'touch /root/stop; systemctl stop load'
  wait "${jobs[@]}"
  cloud_admin 'etcdctl ls /app/writes' >"$(cloud_state stored)"
  for host in $(cloud_list workers); do cp "$(host_disk "$host")/var/log/web-starts" "$(cloud_state "$host.starts")"; done
  cp "$(host_disk lb61)/var/log/nginx/error.log" "$(cloud_state nginx.log)"
  python3 tests/system/replacement.py "$(cloud_state .)"
  cloud_check_change replaced

  while ((SECONDS < started + ${REPLACE_SETTLE:-900})); do sleep 1; done
  cloud_is_clean >"$(cloud_state clean.out)" 2>&1 || fail "the fleet is not clean: $(cat "$(cloud_state clean.out)")"
  is "$cluster" cloud_print_clusters $(cloud_list members)
}

# cloud_recover: lose two members, recover the third, and boot two new ones.
cloud_recover() {
  local host survivor
  cloud_admin 'etcdctl set /app/kept yes' >/dev/null
  survivor=$(cloud_list members | tail -n 1)
  within 20 host_run "$survivor" etcdctl get /app/kept
  for host in $(cloud_list members | head -n 2); do cloud_destroy "$host" killed; done
  cloud_publish_members

  # The cloud is quicker than the administrator with one of the new hosts.
  cloud_create members
  within 60 has_no_leader "$survivor"
  sleep 10
  guide "$survivor" replaceable-hosts/recover >/dev/null
  cloud_create members

  for host in $(cloud_list members); do within 180 has_voters "$host" 3; done
  is yes cloud_admin 'etcdctl get /app/kept'
  cloud_check_change recovered
  within 120 cloud_is_clean
}

case_replaced_by_name() { # optional
  cloud_begin
  cloud_boot_fleet
}

# A new worker needs no turn during a halt, nor while a destroyed worker has the turn.
scenario_replaced_by_name_new_workers() {
  local host victim
  cloud_check_change before
  cloud_admin 'etcdctl set /config/web/listen 192.0.2.1 --wait' >/dev/null 2>&1 && fail "a bad change has succeeded"
  cloud_check_new_worker before
  cloud_admin 'etcdctl set /config/web/listen 0.0.0.0 --wait' >/dev/null 2>&1

  for host in $(cloud_list workers); do touch "/proc/$(host_init "$host")/root/run/hold"; done
  cloud_admin 'etcdctl set /config/web/greeting interrupted' >/dev/null
  within 30 cloud_find_held
  victim=$(cloud_find_held)
  cloud_destroy "$victim" killed
  for host in $(cloud_list workers); do host_run "$host" rm /run/hold; done
  cloud_check_new_worker before

  # The turn ends by itself, so the next change needs no help. Then the group shrinks to three again.
  cloud_check_change after
  host=$(cloud_list workers | head -n 1)
  cloud_destroy "$host" powered-off
  within 20 cloud_serves after
  within 20 cloud_admin "etcdctl host list >hosts && ! grep '^$host ' hosts"
}

# cloud_find_held: print the worker whose service waits in the probe, and fail if there is none.
cloud_find_held() {
  local host
  for host in $(cloud_list workers); do
    if host_run "$host" test -e /run/held; then echo "$host" && return; fi
  done
  return 1
}

scenario_replaced_by_name_all_hosts() { cloud_replace_all; }

scenario_replaced_by_name_recover() { cloud_recover; }

# cloud_print_workers: print the checksums of the workers' files, and the start of their services.
cloud_print_workers() {
  local host
  for host in $(cloud_list workers); do
    host_run "$host" 'cksum /etc/web.env /srv/web/index.html /etc/systemd/system/web.service; systemctl show -P InvocationID web'
  done
  host_run lb61 cksum /etc/nginx/conf.d/web.conf
}

# cloud_has_noticed_split HOST...: whether these members are in one cluster, or doctor reports two on one of them.
cloud_has_noticed_split() {
  local host report
  [ "$(cloud_print_clusters "$@" | wc -l)" != 1 ] || return 0
  for host; do
    report=$(host_run "$host" etcdctl doctor 2>&1) || ! grep -E '^problem +cluster id' <<<"$report" || return 0
  done
  return 1
}

# Three new hosts boot while all members are unreachable. This scenario leaves two clusters, so it is the last one.
# shellcheck disable=SC2086 # One word for each host.
scenario_replaced_by_name_unreachable_members() {
  local host old new before
  old=$(cloud_list members) before=$(cloud_print_workers)
  for host in $old; do host_cut "$host"; done
  for _ in 1 2 3; do cloud_create members; done
  new=$(cloud_list members | tail -n 3)

  for host in $new; do
    within 120 host_run "$host" "systemctl show -P StatusText etcd | grep -F $(host_address "${old%%$'\n'*}")"
  done
  sleep 60
  is "" cloud_print_clusters $new

  # The name wrongly omits the old members, so the new hosts cannot know of them.
  cloud_publish $new
  for host in $new; do within 120 has_voters "$host" 3; done
  sleep 60
  is "$before" cloud_print_workers

  for host in $old; do host_heal "$host"; done
  within 180 cloud_has_noticed_split $old $new
  sleep 30
  is "$before" cloud_print_workers
}

# The members have a discovery URL and the default activeSize. Only workers and clients use the name.
case_replaced_by_token() { # optional
  local url
  cloud_begin
  host_run ops62 "echo ETCD_DISCOVERY_ADDR=$(host_address ops62):8087 >>/etc/default/etcd-discovery; systemctl start etcd-discovery"
  url=$(host_run ops62 curl -fsS "http://$(host_address ops62):8087/new")
  sed -i "s|peers: .*|discovery: $url|; s|cluster-size: .*|allowed-hosts: $CLOUD_NAME|" "$(cloud_state user-data.yaml)"
  cloud_boot_fleet
}

scenario_replaced_by_token_all_hosts() { cloud_replace_all; }

scenario_replaced_by_token_recover() { cloud_recover; }
