# The case `older_site` of tests/system/run: the hosts of the case `shop` begin with an earlier release.
#
# shellcheck shell=bash

shop_print_all_starts() {
  shop_print_starts shop h2 h3
  shop_print_starts nginx h4
}

# The laptop is upgraded between the hosts, so that both releases of etcdctl plan for a mixed fleet.
case_older_site() { # optional
  local before host
  SYSTEM_DEB=${SYSTEM_PREVIOUS_DEB:?set it to the package of the previous release} case_shop
  before=$(shop_print_all_starts)
  shop_start_load

  for host in h2 h4 h6 h1 h3; do
    install "$host"
    within 60 shop_run 'etcdctl cluster-health; etcdctl status .'
    print_failure 0 shop_run 'etcdctl plan .; etcdctl apply .' >/dev/null
  done
  print_failure 0 shop_run 'etcdctl cluster-version raise; etcdctl apply .' >/dev/null
  is "$before" shop_print_all_starts

  # The stored hooks of that release must also take a change.
  shop_edit site.yaml s/1.3.0/1.4.0/
  shop_apply
  says "$(host_run h6 curl http://h4/)" 'shop 1.4.0'
  shop_check_no_outage
}
