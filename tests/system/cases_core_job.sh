# The case `core_job` of tests/system/run: the guides that lead from one cloud-config to a safe change and a nightly backup.
# The hosts get nothing but what those guides name as their prerequisites.
#
# shellcheck shell=bash

CORE_HOSTS=(h1 h2 h3)

# core_make_host HOST: create a disk with the package, nginx and rsync, but without a secret.
core_make_host() {
  HOSTS_BASE=$(hosts_derive guides-1 'systemctl disable nginx' nginx-light rsync) install_on_disk "$1"
  rm "$(host_disk "$1")/etc/credstore/etcd.peer-secret"
}

case_core_job() { # optional
  local host
  for host in "${CORE_HOSTS[@]}"; do core_make_host "$host"; done
  for host in h1 h2; do host_boot "$host"; done

  guide h1 three-hosts/user-data
  guide h1 three-hosts/secret
  guide h1 three-hosts/validate

  # Two hosts already run, and the third boots with the document.
  guide h1 three-hosts/join >/dev/null
  cp "$(host_disk h1)/root/user-data.yaml" "$(host_disk h2)/root"
  guide h2 three-hosts/join "$(host_address h1)=$(host_address h2)" >/dev/null
  user_data h3 <"$(host_disk h1)/root/user-data.yaml"
  host_boot h3

  within 90 guide h1 three-hosts/health
  guide h1 three-hosts/hooks
  within 60 guide h1 three-hosts/apply >/dev/null
  for host in "${CORE_HOSTS[@]}"; do within 60 host_run h1 "etcdctl host list | grep '^$host .*motd: up to date'"; done
  guide h1 three-hosts/set >/dev/null
  is hello host_run h3 cat /etc/motd
}

scenario_core_job_command() {
  guide h1 guide/event-hook
  guide h1 guide/event-start >/dev/null
  within 60 guide h1 guide/event-status
  guide h1 guide/event-change >/dev/null
  within 60 guide h1 guide/event-result
}

scenario_core_job_file() {
  local block
  host_run h1 systemctl start nginx
  guide h1 guide/file-hook
  guide h1 guide/file-start >/dev/null
  within 60 host_run h1 "etcdctl host show h1 | grep ' web .*up to date'"
  for block in guide/file-set guide/file-rejected guide/file-correct guide/file-preview; do guide h1 "$block" >/dev/null; done
  host_run h1 curl -fsS -o /dev/null http://127.0.0.1:8080/
}

scenario_core_job_safe_change() {
  local host block
  for host in "${CORE_HOSTS[@]}"; do
    host_run "$host" systemctl start nginx
    guide "$host" guide/safe-hook
  done
  within 120 guide h1 guide/safe-status
  for block in guide/safe-good guide/safe-bad guide/safe-history; do guide h1 "$block" >/dev/null; done

  for host in "${CORE_HOSTS[@]}"; do
    host_run "$host" 'grep -q 16m /etc/nginx/conf.d/web.conf && curl -fsS -o /dev/null http://127.0.0.1:8080/'
  done
  is 1 core_count_failed_hosts
}

# core_list_loaders UNIT VALUE: print the hosts on which the unit has started or reloaded with this value.
core_list_loaders() {
  local host
  for host in "${CORE_HOSTS[@]}"; do
    if host_run "$host" "grep -qx $2 /run/$1.loads"; then echo "$host"; fi
  done
}

core_count_loaders() { core_list_loaders "$@" | wc -l; }

# core_runs UNIT VALUE: whether the unit is active on all hosts, and has last loaded this value there.
core_runs() {
  local host
  for host in "${CORE_HOSTS[@]}"; do
    host_run "$host" "tail -n 1 /run/$1.loads | grep -qx $2 && grep -qx $2 /etc/$1.conf && systemctl is-active -q $1" || return
  done
}

# core_check_guards UNIT SETTING...: give all hosts a hook with only these settings, and check that it stops bad values.
# The unit takes any value at first, but crashes after 3 s if it was started with one that begins with `bad`.
core_check_guards() {
  local host unit=$1 key=/config/$1/value
  host_run h1 etcdctl set "$key" good >/dev/null
  for host in "${CORE_HOSTS[@]}"; do
    printf '%s\n' '[Service]' "ExecReload=/bin/sh -c 'cat /etc/$unit.conf >>/run/$unit.loads'" \
      "ExecStart=/bin/sh -c 'cat /etc/$unit.conf | tee -a /run/$unit.loads | grep -q ^bad || exec sleep infinity; sleep 3; exit 1'" \
      >"$(host_disk "$host")/etc/systemd/system/$unit.service"
    printf '%s\n' "key: /config/$unit" "templates: [{inline: \"{{ get('$key') }}\\n\", dest: /etc/$unit.conf}]" "${@:2}" \
      >"$(host_disk "$host")/root/$unit.yaml"
    host_run "$host" "systemctl daemon-reload && systemctl start $unit && mv /root/$unit.yaml /etc/etcd/hooks.d"
  done
  within 120 core_runs "$unit" good
  host_run h1 etcdctl rollout wait "/config/$unit" >/dev/null

  host_run h1 etcdctl set "$key" bad1 >/dev/null
  within 120 host_run h1 "etcdctl rollout status /config/$unit | grep 'rolled back'"
  within 60 core_runs "$unit" good
  is 1 core_count_loaders "$unit" bad1
  host_run h1 etcdctl set "$key" good --wait >/dev/null

  # The undo must outlast the writes of other tracked keys.
  host_run h1 etcdctl history --track /noise >/dev/null
  host_run h2 "systemd-run -q -u noise-$unit curl -fsS -o /dev/null -X PUT -d value=x \
    --unix-socket /run/etcd/client.sock 'http://localhost/v2/keys/noise/$unit-[1-20000]'"
  print_failure 5 host_run h1 etcdctl set "$key" bad2 --undo-on-failure >/dev/null
  is good host_run h1 etcdctl get "$key"
  within 60 core_runs "$unit" good
  is 1 core_count_loaders "$unit" bad2

  within 600 host_run h1 "etcdctl get /noise/$unit-20000"
  for host in "${CORE_HOSTS[@]}"; do host_run "$host" "rm /etc/etcd/hooks.d/$unit.yaml"; done
  host_run h1 etcdctl rm --recursive /noise >/dev/null
}

scenario_core_job_implied_guards() { core_check_guards checked 'reload: checked' 'verify: grep -qv ^bad /etc/checked.conf'; }
scenario_core_job_late_crash() { core_check_guards fragile 'restart: fragile'; }

# core_count_failed_hosts: print how many hosts have responded with 404.
core_count_failed_hosts() {
  local host
  for host in "${CORE_HOSTS[@]}"; do host_run "$host" 'grep -l " 404 " /var/log/nginx/access.log || true'; done | wc -l
}

# h9 is the backup host, and its nginx stands in for the webhook.
scenario_core_job_backup() {
  local key requests
  HOSTS_BASE=$(hosts_derive guides-1 'systemctl disable nginx' nginx-light rsync) boot_new h9
  requests=$(host_disk h9)/var/log/nginx/webhook.log
  echo 'server { listen 8080; access_log /var/log/nginx/webhook.log; return 204; }' >"$(host_disk h9)/etc/nginx/conf.d/webhook.conf"
  host_run h9 systemctl start nginx

  key=$(guide h1 backup/key)
  guide h9 backup/account "PUBLIC_KEY=$key"
  # The option stands for the reader's confirmation.
  guide h1 backup/backup-host 'ssh -i=ssh -o StrictHostKeyChecking=accept-new -i' >/dev/null
  guide h1 backup/copy
  guide h1 backup/alert "https://chat.example.com=http://$(host_address h9):8080"
  guide h1 backup/start >/dev/null
  is "" cat "$requests"

  guide h1 backup/failure >/dev/null
  within 60 grep 'POST /webhook' "$requests"
  guide h1 backup/repair
  within 60 host_run h1 etcdctl doctor
  is "$(host_run h1 'cd /var/lib/etcd-backup; sha256sum *.snap')" host_run h9 'cd /home/backups/etcd; sha256sum *'

  # Only the account can read the copies, and the daily cleaning leaves recent ones.
  is 700 host_run h9 stat -c %a /home/backups/etcd
  is "" host_run h9 'systemd-tmpfiles --clean /etc/tmpfiles.d/etcd-backups.conf 2>&1'
  host_run h9 'ls /home/backups/etcd/*.snap' >/dev/null
}

# core_follow_tutorial HOST: run the commands of etcd's tutorials as root.
core_follow_tutorial() { host_run "$1" 'cat >/root/tutorial; bash /root/tutorial' <tests/fixture/etcd-tutorial.sh; }

# h5 is a worker, and also the other host, whose Python programs use only what `host add` prints and writes.
scenario_core_job_etcd_users() {
  local endpoint
  HOSTS_BASE=$(hosts_derive v3-clients-1 : python3-etcd3 python3-etcd3gw) install_on_disk h5
  rm "$(host_disk h5)/etc/credstore/etcd.peer-secret"
  guide h1 three-hosts/worker
  guide h1 three-hosts/token
  user_data h5 <"$(host_disk h1)/root/worker.yaml"
  host_boot h5
  within 90 host_run h5 grep -x hello /etc/motd

  guide h1 three-hosts/v3 >/dev/null
  core_follow_tutorial h1
  guide h1 three-hosts/grant >/dev/null
  within 30 host_run h5 ETCDCTL_API=3 etcdctl get foo
  core_follow_tutorial h5

  endpoint=$(guide h1 three-hosts/client | sed -n 's/^Endpoints for v3 clients: .*,//p')
  cp -r "$(host_disk h1)/root/shop" tests/fixture/v3_clients.py "$(host_disk h5)/root"
  is $'gateway: blue\ngrpc: blue' host_run h5 python3 /root/v3_clients.py "$endpoint" /root/shop /app/color

  # A variable in systemd's own environment does not reach the commands of hooks.
  host_run h5 'systemctl set-environment ETCDCTL_API=3
    echo "{key: /message, initial: true, command: etcdctl get /message >/run/message}" >/etc/etcd/hooks.d/reader.yaml
    systemctl restart etcd-hooks'
  within 60 host_run h5 grep -x hello /run/message
}

scenario_core_job_grow() {
  guide h1 three-hosts/grow >/dev/null
  core_make_host h4
  user_data h4 <"$(host_disk h1)/root/user-data.yaml"
  host_boot h4
  within 90 has_voters h4 4
  within 60 host_run h4 grep -x hello /etc/motd
}
