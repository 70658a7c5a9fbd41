# The case `drift` of tests/system/run: manual edits of the files of Debian's MariaDB, in a site with default settings.
# h1 is the only member, and has the checkout and the database. The scenarios run in their order.
#
# shellcheck shell=bash

DRIFT_CONFIG=/etc/mysql/mariadb.conf.d
DRIFT_DROP_IN=/etc/systemd/system/mariadb.service.d/site.conf

drift_sql() { host_run h1 mariadb -Ne "$1"; }
drift_print_status() { units_run 'etcdctl status . || true'; }
drift_wait_for_status() { within 90 units_run "etcdctl status . | grep -E '$1'"; }
drift_has_no_finding() { [ "$(drift_print_status | grep -c '^db: ')" = 0 ]; }
drift_print_path() { host_run h1 "stat -c '%F %a %U %N' $1 && cksum $1"; }
drift_is_restored() { [ "$(drift_print_path "$1")" = "$2" ]; }

# drift_write_site HOSTS SERVICES: write a site in which these hosts run these services.
drift_write_site() {
  printf '%s\n' 'name: production' "members: {h1: $(host_address h1)}" "groups: {db: {hosts: [$1], services: [$2]}}" |
    units_write site.yaml
}

drift_boot() {
  local base
  base=$(hosts_derive mariadb-1 true mariadb-server)
  HOSTS_BASE=$base boot_new "$1"
  install "$1"
}

case_drift() { # optional
  local name
  drift_boot h1
  host_run h1 'etcdctl init /root/site; rm -r /root/site/services/*' >/dev/null
  drift_write_site h1 db

  units_write services/db/service.yaml <<END
packages: [mariadb-server]
restart: mariadb
port: 3306
health: mariadb-admin ping
files:
  $DRIFT_CONFIG/90-mode.cnf: {mode: "0644"}
  $DRIFT_CONFIG/90-owner.cnf: {owner: root}
  $DRIFT_CONFIG/90-link.cnf: {link: 90-mode.cnf}
END
  for name in value comment syntax removed emptied mode owner; do
    printf '%s\n' '[mysqld]' 'bind-address = 0.0.0.0' 'skip-name-resolve' 'max_connections = 100' |
      units_write "services/db/files$DRIFT_CONFIG/90-$name.cnf"
  done
  echo 'SELECT 1;' | units_write services/db/files/etc/mysql/site/report.sql
  printf '%s\n' '[Service]' 'TasksMax=500' | units_write "services/db/files$DRIFT_DROP_IN"

  print_failure 0 units_run 'etcdctl site user-data h1 | etcd-cloudinit --join -; etcdctl site login; etcdctl apply .' >/dev/null
}

# drift_edit PATH COMMAND: run a command in which @ stands for the path, and wait until the path is restored.
drift_edit() {
  local before
  before=$(drift_print_path "$1")
  host_run h1 "${2//@/$1}"
  within 60 drift_is_restored "$1" "$before"
  drift_wait_for_status "$1 on h1 .* restored without a restart"
}

drift_check_ten_edits() {
  local pid said copy
  pid=$(units_print_pid mariadb)
  drift_sql 'SET GLOBAL max_connections = 500'

  drift_edit "$DRIFT_CONFIG/90-value.cnf" 'sed -i s/100/500/ @'
  drift_edit "$DRIFT_CONFIG/90-comment.cnf" 'echo "# A comment." >>@'
  # This edit also fails the health check, because the client reads the same files.
  drift_edit "$DRIFT_CONFIG/90-syntax.cnf" 'echo "[broken" >@'
  drift_edit "$DRIFT_CONFIG/90-removed.cnf" 'rm @'
  drift_edit "$DRIFT_CONFIG/90-emptied.cnf" 'systemctl stop etcd-hooks; : >@; systemctl start etcd-hooks'
  drift_edit "$DRIFT_CONFIG/90-mode.cnf" 'chmod 600 @'
  drift_edit "$DRIFT_CONFIG/90-owner.cnf" 'chown mysql @'
  drift_edit "$DRIFT_CONFIG/90-link.cnf" 'sed -i s/100/200/ @'
  drift_edit /etc/mysql/site/report.sql 'rm -r /etc/mysql/site'
  drift_edit "$DRIFT_DROP_IN" 'sed -i s/500/900/ @; systemctl daemon-reload'
  within 60 units_run '! etcdctl status . | grep "in progress"'

  is "$pid" units_print_pid mariadb
  is 500 drift_sql 'SELECT @@max_connections'
  is 500 print_property h1 mariadb TasksMax

  said=$(drift_print_status)
  is 10 grep -c 'has read the edit: etcdctl restart db$' <<<"$said"
  is 6 grep -c 'the edit is saved as' <<<"$said"
  copy=$(sed -n 's/.*90-value.cnf on h1.* saved as //p' <<<"$said")
  host_run h1 grep -qx 'max_connections = 500' "$copy"
}

scenario_drift_only_instance() {
  drift_check_ten_edits
  print_failure 0 units_run 'etcdctl status .; etcdctl plan .; etcdctl restart db' >/dev/null
  is 100 drift_sql 'SELECT @@max_connections'
  within 30 drift_has_no_finding
}

# The mount hides a file of its own service, until the site follows the plan's advice.
scenario_drift_mount() {
  units_service app 'restart: srv-app.mount'
  units_unit app srv-app.mount '[Mount]' What=tmpfs Where=/srv/app Type=tmpfs '[Install]' WantedBy=multi-user.target
  echo hidden | units_write services/app/files/srv/app/app.conf
  drift_write_site h1 'db, app'
  says "$(print_failure 1 units_run 'etcdctl apply .')" hidden-path
  units_run 'echo "allow: [hidden-path]" >>services/app/service.yaml'
  says "$(print_failure 0 units_run 'etcdctl apply .')" 'warning: .*/srv/app/app.conf differed'
  says "$(print_failure 0 units_run 'etcdctl status .')" '/srv/app/app.conf differed'

  units_run 'rm -r services/app'
  units_service disk 'restart: srv-data.mount'
  units_unit disk srv-data.mount '[Mount]' What=tmpfs Where=/srv/data Type=tmpfs '[Install]' WantedBy=multi-user.target
  units_service data 'after: [disk]'
  echo visible | units_write services/data/files/srv/data/app.conf
  drift_write_site h1 'db, disk, data'
  print_failure 0 units_run 'etcdctl apply .' >/dev/null
  is visible host_run h1 cat /srv/data/app.conf
  units_run 'rm -r services/{disk,data}'
}

scenario_drift_broken_peer() {
  drift_boot h2
  drift_write_site 'h1, h2' db
  units_run 'etcdctl site user-data h2' >"$(host_disk h2)/root/user-data"
  print_failure 0 host_run h2 etcd-cloudinit --join /root/user-data >/dev/null
  print_failure 0 units_run 'etcdctl apply .' >/dev/null

  host_run h2 "echo '[mysqld]
no-such-option' >$DRIFT_CONFIG/99-local.cnf; ! systemctl restart mariadb 2>/dev/null"
  drift_wait_for_status 'the instance on h2 is down'
  drift_check_ten_edits

  # A manual restart ends the advice to restart, but the lost edits stay visible.
  host_run h2 "rm $DRIFT_CONFIG/99-local.cnf; systemctl restart mariadb"
  host_run h1 systemctl restart mariadb
  drift_wait_for_status '90-value.cnf on h1 .* restored before the service restarted; the edit is saved'
  within 90 units_run 'etcdctl status .'
  print_failure 0 units_run 'etcdctl restart db' >/dev/null
  within 90 drift_has_no_finding
}
