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
  for host in "${CORE_HOSTS[@]}"; do within 60 host_run h1 "etcdctl host list | grep '^$host .*motd: up to date'"; done
  guide h1 three-hosts/set >/dev/null
  is hello host_run h3 cat /etc/motd
}

scenario_core_job_command() {
  guide h1 run-command/hook
  guide h1 run-command/start >/dev/null
  within 60 guide h1 run-command/status
  guide h1 run-command/change >/dev/null
  within 60 guide h1 run-command/result
}

scenario_core_job_file() {
  local block
  host_run h1 systemctl start nginx
  guide h1 config-file/hook
  guide h1 config-file/start >/dev/null
  within 60 host_run h1 "etcdctl host list | grep 'web: up to date'"
  for block in config-file/set config-file/rejected config-file/correct config-file/preview; do guide h1 "$block" >/dev/null; done
  host_run h1 curl -fsS -o /dev/null http://127.0.0.1:8080/
}

scenario_core_job_safe_change() {
  local host block
  for host in "${CORE_HOSTS[@]}"; do
    host_run "$host" systemctl start nginx
    guide "$host" safe-change/hook
  done
  within 120 guide h1 safe-change/status
  for block in safe-change/good safe-change/bad safe-change/history; do guide h1 "$block" >/dev/null; done

  for host in "${CORE_HOSTS[@]}"; do
    host_run "$host" 'grep -q 16m /etc/nginx/conf.d/web.conf && curl -fsS -o /dev/null http://127.0.0.1:8080/'
  done
  is 1 core_count_failed_hosts
}

# The README's first screen.
scenario_core_job_readme() {
  local host
  for host in "${CORE_HOSTS[@]}"; do
    host_run "$host" systemctl start nginx
    guide "$host" readme/hook
  done
  for host in "${CORE_HOSTS[@]}"; do within 120 host_run "$host" "grep -F 'server { listen' /etc/nginx/conf.d/web.conf"; done
  within 120 guide h1 safe-change/status
  guide h1 readme/undo >/dev/null
}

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

  key=$(guide h1 nightly-backup/key)
  guide h9 nightly-backup/account "PUBLIC_KEY=$key"
  # The option stands for the reader's confirmation.
  guide h1 nightly-backup/login 'ssh -i=ssh -o StrictHostKeyChecking=accept-new -i' >/dev/null
  guide h1 nightly-backup/copy
  guide h1 nightly-backup/alert "https://chat.example.com=http://$(host_address h9):8080"
  guide h1 nightly-backup/start >/dev/null
  is "" cat "$requests"

  guide h1 nightly-backup/failure >/dev/null
  within 60 grep 'POST /webhook' "$requests"
  guide h1 nightly-backup/repair
  within 60 host_run h1 etcdctl doctor
  is "$(host_run h1 'cd /var/lib/etcd-backup; sha256sum *.snap')" host_run h9 'cd /home/backups/etcd; sha256sum *'

  # Only the account can read the copies, and the daily cleaning leaves recent ones.
  is 700 host_run h9 stat -c %a /home/backups/etcd
  is "" host_run h9 'systemd-tmpfiles --clean /etc/tmpfiles.d/etcd-backups.conf 2>&1'
  host_run h9 'ls /home/backups/etcd/*.snap' >/dev/null
}

scenario_core_job_grow() {
  guide h1 three-hosts/grow >/dev/null
  core_make_host h4
  user_data h4 <"$(host_disk h1)/root/user-data.yaml"
  host_boot h4
  within 90 has_voters h4 4
  within 60 host_run h4 grep -x hello /etc/motd
}
