# The case `older_site` of tests/system/run: the hosts of the case `shop` begin with an earlier release.
#
# shellcheck shell=bash

shop_print_all_starts() {
  shop_print_starts shop h2 h3
  shop_print_starts nginx h4
}

shop_start_older() {
  shop_boot
  guide h6 tutorial/init >/dev/null
  shop_join_by_hand
  print_failure 0 shop_run 'etcdctl apply .; git init -q -b main' >/dev/null
  shop_commit
  within 30 shop_serves h4 h2 h3
}

# Both releases of etcdctl must find the site healthy and unchanged.
shop_check_mixed_fleet() {
  local program
  for program in /root/previous/etcdctl etcdctl; do
    within 60 shop_run "$program cluster-health; $program status ."
    print_failure 0 shop_run "$program plan .; $program apply ." >/dev/null
  done
}

# shop_deploy_version OLD NEW: apply another version, which must reach both backends and leave the balancer's process alone.
shop_deploy_version() {
  local balancer host
  balancer=$(shop_print_starts nginx h4)
  shop_edit site.yaml "s/$1/$2/"
  shop_commit
  print_failure 0 shop_run 'etcdctl apply .; etcdctl plan .' >/dev/null

  for host in h2 h3; do says "$(host_run h6 curl "http://$host:8000/")" "shop $2"; done
  is "$balancer" shop_print_starts nginx h4
}

# shop_print_effects: print what a restart, a reload, a rewritten file, or the end of a halt would change.
shop_print_effects() {
  local host
  shop_print_all_starts
  host_run h4 'journalctl -q -u nginx -o cat | grep -c ^Reload; stat -c "%n %i %a %y" /etc/nginx/conf.d/shop.conf'
  for host in h2 h3; do host_run "$host" 'stat -c "%n %i %a %y" /etc/systemd/system/shop.service /srv/shop/index.html'; done
  older_print_halts
}

# shop_halt: halt the rollout of the backends. An apply would undo its failure, so this writes the unit's key directly.
shop_halt() {
  sed 's,^ExecStart=.*,ExecStart=/bin/false,' "$(shop_path unit)" |
    print_failure 5 host_run h1 etcdctl set /sites/production/services/shop/files/etc~2Fsystemd~2Fsystem~2Fshop.service --wait >/dev/null
  within 60 shop_is_halted
  says "$(older_print_halts)" shop
}

shop_is_halted() {
  local host
  for host in h2 h3; do older_has_status "$host" shop 'halted|not changed|rolled back' || return; done
  shop_serves h4 h2 h3
}

case_older_site() { # optional
  local before host version
  SYSTEM_DEB=${SYSTEM_PREVIOUS_DEB:?set it to the package of the previous release} shop_start_older
  before=$(shop_print_all_starts)
  host_run h6 'cd; mkdir previous; mv oxetcd_new.deb previous/oxetcd.deb; cp /usr/bin/etcdctl previous'
  install h6
  host_run h6 'cd; mv oxetcd.deb oxetcd_new.deb'
  shop_start_load

  # A member and the worker try the release.
  for host in h2 h4; do
    shop_guide upgrade/site "site join=site join --host $host"
    shop_check_mixed_fleet
  done
  is "$before" shop_print_all_starts

  # One backend of each release takes a change, and then the two hosts go back.
  shop_deploy_version 1.3.0 1.3.1
  before=$(shop_print_all_starts)
  says "$(print_failure 4 shop_run 'etcdctl site join ../previous/oxetcd.deb')" '^h2: .* newer .*--allow-older'
  says "$(print_failure 0 shop_run 'etcdctl site join --allow-older ../previous/oxetcd.deb')" '^h1 +unchanged' '^h4 +changed'
  is "$before" shop_print_all_starts

  # All hosts are upgraded during a halt, which only the next apply ends.
  shop_halt
  before=$(shop_print_effects)
  shop_guide upgrade/site
  version=$(dpkg-deb --field "$SYSTEM_DEB" Version)
  is 4 shop_run "etcdctl host list | grep -cF ' ${version%-*}'"
  within 60 shop_is_halted
  diff <(echo "$before") <(shop_print_effects) >&2 || fail "the upgrade has touched a service, a file or the halt"

  before=$(shop_print_all_starts)
  print_failure 0 shop_run 'etcdctl apply .' >/dev/null
  is '[]' older_print_halts
  shop_check_mixed_fleet
  print_failure 0 shop_run 'etcdctl cluster-version raise; etcdctl apply .' >/dev/null
  is "$before" shop_print_all_starts

  # The stored hooks of that release must also take a change.
  shop_deploy_version 1.3.1 1.4.0
  shop_check_no_outage
}
