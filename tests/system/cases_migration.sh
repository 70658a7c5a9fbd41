# The cases `migrated_site` and `migrated_rpm` of tests/system/run: clusters that release 0.8.0 has founded, and that are
# therefore at cluster version 9, take the manual's steps. `migrated_site` has the hosts of the case `shop`.
#
# shellcheck shell=bash

MIGRATED_REFUSAL='needs cluster version 10, and that of the running member is 9'

# migrated_check_refusals: check that neither `site join` nor apt touches a running member, and that both name the step.
migrated_check_refusals() {
  local before host
  before=$(for host in h1 h2 h3 h4; do older_print_installation "$host"; done)
  says "$(print_failure 4 shop_run 'etcdctl site join ../oxetcd_new.deb')" 'no host was changed' \
    '^h1: .*cannot take the place of the running member' "$MIGRATED_REFUSAL" 'Older clusters'
  [ "$before" = "$(for host in h1 h2 h3 h4; do older_print_installation "$host"; done)" ] || fail "site join has changed a host"

  cp "$SYSTEM_DEB" "$(host_disk h2)/root/oxetcd_new.deb"
  older_check_refusal h2 oxetcd_new.deb "$MIGRATED_REFUSAL" 'cluster-version raise' 'Older clusters'
}

# migrated_check_whole STARTS: check the releases, the keys and the site, and that no service has restarted.
migrated_check_whole() {
  local version
  version=$(dpkg-deb --field "$SYSTEM_DEB" Version)
  within 60 shop_run 'etcdctl cluster-health; etcdctl status .'
  is 4 shop_run "etcdctl host list | grep -cF ' ${version%-*}'"
  is 10 host_run h1 etcdctl cluster-version
  is v2 host_run h3 etcdctl get /kept
  is v3 host_run h3 etcdctl v3 get --print-value-only kept

  # A plan with changes has another exit status.
  print_failure 0 shop_run 'etcdctl plan .' >/dev/null
  is "$1" shop_print_all_starts
}

# The members of 0.8.0 are refused, also without a quorum, until all of them have stopped.
case_migrated_site() { # optional
  local before daemon
  : "${SYSTEM_PREVIOUS_DEB:?set it to the package of the previous release}"
  SYSTEM_DEB=${SYSTEM_UNSERVED_DEB:?set it to the package of 0.8.0} shop_start_older
  host_run h1 'etcdctl set /kept v2 && etcdctl v3 put kept v3' >/dev/null
  before=$(shop_print_all_starts)
  shop_start_load

  # The laptop is the sole member of a cluster of its own.
  cp "$SYSTEM_DEB" "$(host_disk h6)/root/oxetcd_new.deb"
  older_check_refusal h6 oxetcd_new.deb "$MIGRATED_REFUSAL"
  host_run h6 systemctl stop etcd
  install h6
  host_run h6 'systemctl start etcd; rm /root/oxetcd.deb'
  is 10 host_run h6 etcdctl cluster-version

  migrated_check_refusals
  host_run h1 systemctl stop etcd
  host_run h3 systemctl stop etcd
  within 30 has_no_leader h2
  older_check_refusal h2 oxetcd_new.deb "$MIGRATED_REFUSAL"

  # The first member waits for longer than the start timeout of its unit.
  host_run h2 systemctl stop etcd
  is '1min 30s' print_property h1 etcd TimeoutStartUSec
  says "$(print_failure 5 shop_run 'etcdctl site join --host h1 --timeout 5 ../oxetcd_new.deb')" 'etcd is not ready'
  daemon=$(print_property h1 etcd InvocationID)
  sleep 95
  within 10 host_run h1 'systemctl status etcd | grep "Status: .*migrating.*waiting for h2, h3"'
  has_state h1 etcd activating
  is "$daemon" print_property h1 etcd InvocationID

  shop_guide upgrade/older-site
  migrated_check_whole "$before"
  shop_check_no_outage
}

# The members go back to the copies of their data, with the previous release. It serves them at version 9 until that is raised.
scenario_migrated_site_raise() {
  local before host
  before=$(shop_print_all_starts)
  for host in h1 h2 h3; do host_run "$host" systemctl stop etcd; done
  for host in h1 h2 h3 h4; do
    command install -D "$SYSTEM_PREVIOUS_DEB" "$(host_disk "$host")/root/previous/oxetcd_old.deb"
    guide "$host" upgrade/back >/dev/null 2>&1
  done
  for host in h1 h2 h3; do
    guide "$host" upgrade/copy >/dev/null
    host_run "$host" systemctl start --no-block etcd
  done
  within 120 shop_run 'etcdctl cluster-health'
  is 9 host_run h1 etcdctl cluster-version
  within 60 shop_serves h4 h2 h3
  shop_start_load

  migrated_check_refusals
  is 10 host_run h1 etcdctl cluster-version raise
  shop_guide upgrade/site
  migrated_check_whole "$before"

  # The hooks that 0.8.0 has stored take a change.
  shop_deploy_version 1.3.0 1.4.0
  shop_check_no_outage
}

# rpm refuses to replace a sole member of 0.8.0 too, until it has stopped.
case_migrated_rpm() { # optional
  local before state='systemctl show -P InvocationID etcd; rpm -q oxetcd; stat -c %i /usr/bin/etcd'
  : "${SYSTEM_UNSERVED_DEB:?set it to the package of 0.8.0}"
  HOSTS_BASE=$(hosts_derive rpm-1 'rm -rf /var/lib/apt/lists/*' rpm) boot_new h1
  cp "${SYSTEM_UNSERVED_DEB%/*}"/oxetcd-*.rpm "$(host_disk h1)/root/old.rpm"
  cp "${SYSTEM_DEB%/*}"/oxetcd-*.rpm "$(host_disk h1)/root/new.rpm"
  succeeds 'rpm -i --nodeps old.rpm; systemctl start etcd; etcdctl set /kept v2'

  before=$(host_run h1 "$state")
  is_refused 'rpm -U --nodeps new.rpm' "$MIGRATED_REFUSAL"
  is "$before" host_run h1 "$state"

  succeeds 'systemctl stop etcd; rpm -U --nodeps new.rpm; systemctl start etcd'
  is 10 host_run h1 etcdctl cluster-version
  is v2 host_run h1 etcdctl get /kept

  # A sole member takes no turn, so give it one, which must end after the restart.
  before=$(print_property h1 etcd InvocationID)
  succeeds 'echo mine >/run/oxetcd.turn; etcdctl set /_etcd/upgrade mine; rpm -U --nodeps --replacepkgs new.rpm'
  has_restarted h1 etcd "$before"
  within 30 host_run h1 'etcdctl get /_etcd/upgrade 2>&1 | grep "Key not found"'
}
