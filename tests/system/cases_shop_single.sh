# The case `single` of tests/system/run: a site with one member, from `init` on. h6 is the laptop.
#
# shellcheck shell=bash

# single_set_members HOST...: write the site file, in which only h2 runs a service.
single_set_members() {
  local host
  {
    printf '%s\n' 'name: production' 'groups: {web: {hosts: [h2], services: [shop], vars: {version: 1.3.0}}}' members:
    for host; do echo "  $host: $(host_address "$host")"; done
  } | shop_write site.yaml
}

single_has_members() { [ "$(shop_run 'etcdctl member list' | grep -cE ' (leader|follower) ')" = "$1" ]; }

# The member is h2, so that it does not have the lowest address once the site has grown.
case_single() {
  local host
  for host in h1 h2 h3 h4 h6; do shop_make_host "$host"; done
  shop_make_laptop
  for host in h2 h6; do host_start "$host"; done
  for host in h2 h6; do host_wait "$host"; done

  guide h6 tutorial/init >/dev/null
  single_set_members h2
  shop_run 'rm -r services/edge; git init -q -b main'
  shop_set shop healthy-for 0
  shop_commit
  shop_guide tutorial/join
  print_failure 0 shop_run 'etcdctl apply' >/dev/null

  is 'shop 1.3.0 on h2' host_run h6 curl http://h2:8000/
  says "$(host_run h6 curl -k "https://h2:4001/v2/keys/open" -X PUT)" 'not enrolled'
  shop_run 'etcdctl reboot --max 2' >/dev/null
  says "$(host_run h2 etcdctl reboot --status)" 'Max: 2'
}

scenario_single_rebuild() { # optional
  local before
  before=$(shop_print_starts shop h2)
  host_run h2 'systemctl stop etcd && find /var/lib/etcd -mindepth 1 -delete'
  shop_join h2
  print_failure 0 shop_run 'etcdctl site login; etcdctl apply .' >/dev/null
  is "$before" shop_print_starts shop h2
}

# docs/sites/services.md#keep-an-emergency-edit
scenario_single_emergency_edit() { # optional
  host_run h2 'systemctl stop etcd-hooks; echo hotfix >/srv/shop/index.html'
  is hotfix host_run h6 curl http://h2:8000/

  host_run h2 systemctl start etcd-hooks
  within 90 host_run h6 'curl http://h2:8000/ | grep -x "shop 1.3.0 on h2"'
  within 60 shop_run 'etcdctl status .'
}

# docs/security/access.md#recover-the-fleets-secret
scenario_single_lost_secret() { # optional
  shop_run 'rm -r ~/.config/etcdctl; umask 077; ssh root@h2 cat /etc/credstore/etcd.peer-secret >~/copy'
  print_failure 0 shop_run 'etcdctl site login --secret-file ~/copy --name new-laptop; etcdctl plan .' >/dev/null
}

# docs/start/install.md#data-on-another-disk
scenario_single_moved_data() { # optional
  host_run h2 'set -e; systemctl stop etcd; mkdir -p /volume/lost+found; cp -a /var/lib/etcd/. /volume
    echo "/volume /var/lib/etcd none bind 0 0" >>/etc/fstab
    systemctl daemon-reload; systemctl start etcd; mountpoint -q /var/lib/etcd'
  within 60 shop_run 'etcdctl status .; etcdctl plan .'
}

scenario_single_growth() { # optional
  local host before
  before=$(shop_print_starts shop h2)
  for host in h1 h3; do host_boot "$host"; done
  single_set_members h1 h2 h3
  says "$(print_failure 1 shop_join h2)" 'join the new members first'

  shop_guide tutorial/join
  single_has_members 3
  within 60 shop_run 'etcdctl cluster-health'
  print_failure 0 shop_run 'etcdctl apply .; etcdctl plan .' >/dev/null
  is "$before" shop_print_starts shop h2

  # The new members run no service, so the site's apply role is not root on them.
  host_run h1 test ! -e /etc/etcd/hooks.d/hooks-from
  host_crash h2
  within 60 shop_run 'etcdctl set /after growth'
}

# This continues the scenario `growth`.
scenario_single_five_members() { # optional
  local host
  shop_make_host h5
  command install -D -m 600 "$(host_disk h6)/root/.ssh/id_ed25519.pub" "$(host_disk h5)/root/.ssh/authorized_keys"
  for host in h2 h4 h5; do host_boot "$host"; done
  within 60 shop_run 'etcdctl cluster-health'

  shop_run 'etcdctl config set activeSize 5' >/dev/null
  single_set_members h1 h2 h3 h4 h5
  shop_guide tutorial/join
  single_has_members 5
  shop_run 'etcdctl cluster-health' >/dev/null
  print_failure 0 shop_run 'etcdctl apply .; etcdctl plan .' >/dev/null

  for host in h1 h3; do host_crash "$host"; done
  within 60 shop_run 'etcdctl set /after five'
}
