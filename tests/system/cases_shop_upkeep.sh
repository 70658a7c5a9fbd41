# Scenarios of the case `shop` for the guides on maintenance. The file's name puts them after all others.
#
# shellcheck shell=bash

scenario_shop_upkeep() {
  local host backup
  shop_start_load
  shop_guide services/list
  shop_guide hosts/drain
  within 30 shop_serves h4 h2
  shop_guide hosts/resume

  shop_run 'mkdir -p services/job/files/etc/systemd/system'
  shop_guide services/unit
  shop_guide services/add

  shop_guide backup/save
  backup=etcd-20260131T040000Z.snap=$(host_run h6 'ls ~/etcd-backup | tail -n 1')
  site_empty_members
  for host in h1 h2 h3; do host_run "$host" systemctl start --no-block etcd; done
  within 120 host_run h1 etcdctl host show h4

  site_empty_members
  shop_guide backup/upload "$backup"
  guide h1 backup/restore >/dev/null
  shop_guide backup/join
  shop_guide backup/login
  # doctor reports one slow write for up to 120 s.
  within 150 shop_guide backup/check

  shop_run 'git reset -q --hard; git clean -qfd'
  shop_apply
  shop_check_no_outage
}

# It leaves no cluster, so it comes last.
scenario_shop_uninstall() {
  local host before
  before=$(shop_print_starts shop h2 h3; shop_print_starts nginx h4)
  shop_start_load
  shop_guide hosts/uninstall
  shop_guide hosts/clean

  for host in h1 h2 h3 h4; do host_run "$host" test ! -e /usr/bin/etcdctl; done
  shop_check_no_outage
  is "$before" echo "$(shop_print_starts shop h2 h3; shop_print_starts nginx h4)"
  is enabled print_property h2 shop UnitFileState
}
