# The case `stack` of tests/system/run: five bare hosts with Debian 13 follow the README of cloud-config/notes-site.
# h6 is the laptop. Each scenario begins and ends with the committed site in force, so scenarios run in any order.
#
# shellcheck shell=bash

# stack_make_host HOST: create a disk without the package and without the stack.
stack_make_host() {
  local base disk
  base=$(hosts_site_base cloud-config/notes-site git)
  HOSTS_BASE=$base host_make "$1"
  disk=$(host_disk "$1")
  rm -r "$disk/etc/credstore"
  # Let sysctl.d change the settings of the host's own network namespace.
  echo SYSTEMD_NSPAWN_API_VFS_WRITABLE=network >"$HOSTS_STATE/$1/environment"

  # systemd-nspawn gives a host no keyrings and, with cgroup v1, no controllers. Its overlayfs cannot hold another one.
  mkdir -p "$disk"/etc/containers/{containers.conf.d,systemd/container.d}
  printf '%s\n' '[containers]' 'keyring = false' >"$disk/etc/containers/containers.conf.d/test.conf"
  printf '%s\n' '[Container]' 'CgroupsMode=disabled' >"$disk/etc/containers/systemd/container.d/test.conf"
  printf '%s\n' '[storage]' 'driver = "vfs"' 'runroot = "/run/containers/storage"' 'graphroot = "/var/lib/containers/storage"' \
    >"$disk/etc/containers/storage.conf"
}

stack_run() { host_run h6 bash -o pipefail -ec "cd ~/notes; $1"; }
stack_path() { echo "$(host_disk h6)/root/notes/$1"; }
stack_edit() { sed -i "$2" "$(stack_path "$1")"; }
stack_read() { sed -n "$2" "$(stack_path "$1")"; }
stack_sql() { host_run h1 runuser -u postgres -- psql -XAt -d notes -c "$1"; }
stack_join() { GUIDE_SETUP='cd notes' guide h6 tutorial/join >/dev/null; }

STACK_CODE=services/notes/files/opt/notes
STACK_QUADLET=services/help/files/etc/containers/systemd/help.container
STACK_KEYS=services/admins/files/etc/ssh/authorized_keys

# stack_print_serial: print a number that grows with each applied edit, so that a scenario can run again on the same hosts.
stack_print_serial() { stack_run 'git rev-list --count HEAD'; }

# stack_write_secrets ROLE...: list these roles in the secrets. The passwords have characters that need quoting.
stack_write_secrets() {
  local role
  {
    echo "redis_password: 'a \"b\" #c'"
    echo 'db_passwords:'
    for role; do printf '%s\n' "  $role: 'it''s $role:\\1'"; done
  } >"$(host_disk h6)/root/secrets.yaml"
}

# stack_make_fleet: boot the hosts, and take the README's steps up to the first apply.
stack_make_fleet() {
  local host name
  for host in h{1..6}; do stack_make_host "$host"; done
  site_make_laptop h{1..5}
  for host in h{1..7}; do echo "$(host_address "$host") $host"; done >>"$(host_disk h6)/etc/hosts"
  for host in h{1..6}; do host_start "$host"; done
  for host in h{1..6}; do host_wait "$host"; done

  install h6
  host_run h6 'cd; mv oxetcd.deb oxetcd_new.deb; systemctl disable --now -q etcd; etcdctl init notes' >/dev/null
  stack_run 'rm -r site.yaml services'
  cp -r cloud-config/notes-site/. "$(stack_path .)"
  stack_edit site.yaml "s/10\.0\.0\./$HOSTS_NET./g"
  stack_edit group_vars/all.yml "s/10\.0\.0\./$HOSTS_NET./g"
  for name in alice bob; do stack_run "ssh-keygen -q -t ed25519 -N '' -f ~/$name; cat ~/$name.pub >>$STACK_KEYS/$name"; done
  stack_write_secrets notes_a
  # A retry at another backend would hide a failed request.
  stack_edit services/haproxy/files/etc/haproxy/haproxy.cfg.j2 's/retries 3/retries 0/'
  stack_run 'git init -q -b main; git config user.name Alice; git config user.email alice@example.com; git add -A; git commit -qm Start'

  stack_join
}

# stack_try_apply STATUS: apply the checkout, check the exit status, and print the output. The laptop keeps it in ~/apply.log.
stack_try_apply() { print_failure "$1" stack_run 'etcdctl apply . --secrets - <~/secrets.yaml 2>&1 | tee -a ~/apply.log'; }

# stack_apply: apply the edits, and commit them once they are in force.
stack_apply() {
  stack_try_apply 0 >/dev/null
  stack_run 'git add -A; git commit -q --allow-empty -m Edit'
}

# stack_apply_bad PATTERN...: check that the edits fail with such a message and reach only one host, and discard them.
stack_apply_bad() {
  local before said
  before=$(shop_print_starts notes h3 h4)
  said=$(stack_try_apply 5)
  says "$said" 'was undone' "$@"
  grep -qxF "$before" <<<"$(shop_print_starts notes h3 h4)" || fail "both hosts have restarted"
  stack_run 'git reset -q --hard; git clean -qfd'
}

# stack_serves HOST...: whether HAProxy gets its responses from exactly these hosts.
stack_serves() { [ "$(host_run h6 curl -sS -m 5 'http://h5/health?[1-6]' | cut -d '"' -f 8 | sort -u | xargs)" = "$*" ]; }

# stack_check_application HOST...: check that exactly these hosts serve, with the release, role and container of the checkout.
stack_check_application() {
  local host version role environment
  version=$(stack_read "$STACK_CODE/notes.py" 's/^VERSION = "\(.*\)"/\1/p')
  role=$(stack_read group_vars/all.yml 's/^db_user: //p')
  environment=$(stack_read "$STACK_QUADLET" 's/^Environment=//p')

  within 30 stack_serves "$@"
  is "$(for host; do echo "$(host_address "$host")|notes-worker $version|$role"; done)" \
    stack_sql "SELECT client_addr, application_name, usename FROM pg_stat_activity WHERE application_name ~ 'worker' ORDER BY 1"

  for host; do
    is "{\"version\": \"$version\", \"host\": \"$host\", \"role\": \"$role\"}" \
      host_run h5 curl -sS -m 5 "http://$(host_address "$host"):8000/health"
    is_active "$host" notes-cleanup.timer || fail "the timer of $host is not active"
    host_run "$host" "grep -qzxF '$environment' /proc/\$(podman inspect -f '{{.State.Pid}}' help)/environ" ||
      fail "the container of $host lacks $environment"
  done
  says "$(host_run h6 curl -sS -m 5 http://h5/help/)" '<title>Notes'
}

# stack_has_word_count ID: whether a worker has counted the three words of this note.
stack_has_word_count() { [ "$(stack_sql "SELECT words FROM notes WHERE id = $1")" = 3 ]; }

# stack_is_scraped COUNT: whether Prometheus has this many targets, all of which are up.
stack_is_scraped() {
  [ "$(host_run h6 curl -sS -m 5 http://h2:9090/api/v1/targets | grep -o '"health":"[a-z]*"' | uniq -c | xargs)" = "$1 health:up" ]
}

# stack_check_running: check that the processes match the checkout, and that `status` and `plan` agree.
stack_check_running() {
  local host note
  stack_check_application h3 h4
  note=$(host_run h6 curl -fsS -m 5 -d 'my first note' http://h5/notes)
  within 30 stack_has_word_count "${note//[!0-9]/}"
  within 90 stack_is_scraped 5

  for host in h{1..5}; do says "$(host_run "$host" nft list chain inet site input)" 'policy drop'; done
  is $'10240\t65535' host_run h5 cat /proc/sys/net/ipv4/ip_local_port_range
  print_failure 0 stack_run 'etcdctl status .; etcdctl plan . --secrets ~/secrets.yaml' >/dev/null
}

# stack_begin: discard the edits of a failed scenario, and send steady requests to the application and the container.
stack_begin() {
  stack_run 'git reset -q --hard; git clean -qfd'
  : >"$(site_requests)"
  python3 tests/system/load.py "$(host_address h5)" /health /help/ >"$(site_requests)" &
  stack_load=$!
  within 30 site_has_requests 4
}

# stack_check_no_outage: stop the requests, and check that none has failed.
stack_check_no_outage() {
  within 30 site_has_requests $(($(wc -l <"$(site_requests)") + 4))
  kill "$stack_load"
  site_check_requests
  echo "  0 of $(wc -l <"$(site_requests)") requests failed"
}

stack_end() {
  stack_check_no_outage
  stack_check_running
}

# stack_mark_ready: let tests/system/run take these hosts for later scenarios, if it keeps them.
stack_mark_ready() { touch "$HOSTS_STATE/ready-stack"; }

case_stack() { # optional
  stack_make_fleet
  stack_apply
  stack_check_running
  stack_mark_ready
}

# stack_write_release SERIAL [SQL]: raise the application's version, and add a migration.
stack_write_release() {
  stack_edit "$STACK_CODE/notes.py" "s/^VERSION = .*/VERSION = \"1.$1.0\"/"
  [ $# = 1 ] || echo "$2" >"$(stack_path "$STACK_CODE/migrations/$((100 + $1))-title.sql")"
}

stack_count_columns() { stack_sql "SELECT count(*) FROM information_schema.columns WHERE column_name = '$1'"; }

scenario_stack_release() {
  local host serial started=$EPOCHSECONDS
  stack_begin
  serial=$(stack_print_serial)
  stack_write_release "$serial" "ALTER TABLE notes ADD COLUMN title_$serial text;"
  stack_apply
  is 1 stack_count_columns "title_$serial"

  for host in h3 h4; do
    # A worker or a web process that ran ahead of the migration would have logged this.
    ! host_run "$host" journalctl -q -u notes -u notes-worker --since "@$started" | grep 'needs the migrations' ||
      fail "$host has run the release before its migration"
    host_run "$host" systemctl start notes-cleanup.service
    within 10 host_run "$host" "journalctl -u notes-cleanup | grep -F 'release 1.$serial.0 deleted'"
  done
  stack_end
}

# The release starts, and fails only its health check.
scenario_stack_bad_release() {
  stack_begin
  stack_write_release "$(stack_print_serial)"
  stack_edit "$STACK_CODE/notes.py" s/QUEUE.ping/QUEUE.pong/
  stack_apply_bad 'status 500' 'notes/service.yaml:[0-9]+: error'
  stack_end
}

scenario_stack_bad_migration() {
  stack_begin
  stack_write_release "$(stack_print_serial)" 'ALTER TABLE notes ADD COLUMN half text; ALTER TABLE nots ADD COLUMN title text;'
  stack_apply_bad before-start 'notes/service.yaml:[0-9]+: error'
  is 0 stack_count_columns half
  stack_end
}

# stack_print_starts: print when the daemons last started.
stack_print_starts() {
  stack_sql 'SELECT pg_postmaster_start_time()'
  shop_print_starts redis-server h1
  shop_print_starts prometheus h2
  shop_print_starts notes h3 h4
  shop_print_starts help h3 h4
  shop_print_starts haproxy h5
}

# h7 becomes an application host, and leaves again.
scenario_stack_new_host() {
  local before
  host_end h7
  stack_make_host h7
  command install -D -m 600 "$(host_disk h6)/root/.ssh/id_ed25519.pub" "$(host_disk h7)/root/.ssh/authorized_keys"
  host_boot h7
  stack_begin
  before=$(stack_print_starts)

  stack_edit site.yaml "/^  app:/s/}, services/, h7: $(host_address h7)&/"
  stack_join
  stack_apply
  stack_check_application h3 h4 h7
  within 90 stack_is_scraped 6
  stack_check_no_outage

  stack_run 'git revert --no-commit HEAD'
  stack_apply
  is "$before" stack_print_starts
  host_end h7
  stack_run 'etcdctl host forget h7' >/dev/null
  stack_check_running
}

# gunicorn responds at the added address only if both the socket and the service have restarted.
scenario_stack_socket() {
  local host address unit=services/notes/files/etc/systemd/system/notes.socket
  stack_begin
  address=127.0.0.1:$((8100 + $(stack_print_serial)))
  stack_edit "$unit" "/^ListenStream=127/d; /^ListenStream=/a ListenStream=$address"
  stack_apply
  for host in h3 h4; do says "$(host_run "$host" curl -sS -m 5 "http://$address/health")" "\"$host\""; done
  stack_end
}

scenario_stack_quadlet() {
  stack_begin
  stack_edit "$STACK_QUADLET" "s/^Environment=.*/Environment=TZ=UTC+0:$(stack_print_serial)/"
  stack_apply
  stack_end
}

# stack_log_in ROLE: connect to PostgreSQL from an application host, with the password of stack_write_secrets.
stack_log_in() {
  host_run h3 "PGPASSWORD=it's $1:\\1" python3 -c "import psycopg; psycopg.connect('host=$(host_address h1) dbname=notes user=$1')"
}

scenario_stack_rotation() {
  local before old new=notes_b
  stack_begin
  before=$(stack_sql 'SELECT pg_postmaster_start_time()')
  old=$(stack_read group_vars/all.yml 's/^db_user: //p')
  [ "$old" != "$new" ] || new=notes_a

  stack_write_secrets notes_a notes_b
  stack_apply
  stack_edit group_vars/all.yml "s/^db_user: .*/db_user: $new/"
  stack_apply
  stack_log_in "$old"
  stack_write_secrets "$new"
  stack_apply

  says "$(print_failure 1 stack_log_in "$old")" 'password authentication failed'
  is "$before" stack_sql 'SELECT pg_postmaster_start_time()'
  stack_end
}

# stack_sudo NAME HOST: log in with an administrator's key, and print the user that sudo gives.
stack_sudo() { host_run h6 ssh -o BatchMode=yes -i "/root/$1" "$1@$2" sudo -n whoami; }

# bob leaves, and returns for the next run.
scenario_stack_administrator() {
  local host
  stack_begin
  for host in h{1..5}; do is root stack_sudo bob "$host"; done

  stack_edit group_vars/all.yml '/^  bob:/d'
  stack_run "rm $STACK_KEYS/bob"
  stack_apply
  for host in h{1..5}; do
    says "$(print_failure 255 stack_sudo bob "$host")" 'Permission denied'
    says "$(print_failure 1 host_run "$host" runuser -u bob -- sudo -n whoami)" 'password is required'
    is root stack_sudo alice "$host"
  done

  stack_run 'git revert --no-commit HEAD'
  stack_apply
  stack_end
}

# stack_cut_power: crash all five hosts. They get new network namespaces, in which no firewall rule or sysctl survives.
stack_cut_power() {
  local host init
  for host in h{1..5}; do
    init=$(host_init "$host")
    kill -KILL "$init"
  done

  for host in h{1..5}; do
    host_crash "$host"
    ip link del "$HOSTS_BRIDGE-$host"
    ip netns del "$HOSTS_BRIDGE-$host"
    host_plug "$host"
  done
}

# The database's host boots last.
scenario_stack_power_cut() {
  local host note
  note=$(host_run h6 curl -fsS -m 5 -d 'before the cut' http://h5/notes)
  stack_cut_power
  for host in h{2..5}; do host_start "$host"; done
  for host in h{2..5}; do host_wait "$host"; done
  host_boot h1

  # A failed check exits, so each attempt needs a subshell.
  within 180 eval '(stack_check_application h3 h4)'
  within 60 stack_run 'etcdctl status .'
  is 'before the cut' stack_sql "SELECT body FROM notes WHERE id = ${note//[!0-9]/}"
  stack_begin
  stack_apply
  stack_end
}

# New hosts lose power in their first apply, while h1 unpacks PostgreSQL. That same apply must bring up the stack.
scenario_stack_power_cut_packages() {
  local apply host wrapper
  hosts_end
  stack_make_fleet

  # dpkg finds this program before the real one, and so waits with the package half-installed.
  wrapper=$(host_disk h1)/usr/sbin/dpkg-deb
  command install /dev/stdin "$wrapper" <<'END'
#!/bin/sh
case "$*" in *--fsys-tarfile*postgresql-17*) touch /run/unpacking; exec sleep infinity ;; esac
exec /usr/bin/dpkg-deb "$@"
END
  stack_apply &
  apply=$!
  until host_run h1 test -e /run/unpacking; do
    kill -0 "$apply" || fail "the apply has ended before the power cut"
    sleep 1
  done

  stack_cut_power
  rm "$wrapper"
  for host in h{1..5}; do host_start "$host"; done
  wait "$apply"
  for host in h{1..5}; do is '' host_run "$host" dpkg --audit; done
  stack_check_running
  stack_mark_ready
}
