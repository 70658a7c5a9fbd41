# The case `join` of tests/system/run: four running servers join the fleet of cloud-config/fleet.md, without cloud-init.
# h1 to h3 become members, and h4 a worker. h3 and h4 run Debian's nginx, and join the group `static`. h6 is the laptop.
#
# shellcheck shell=bash

# join_make_disks: create the servers without the package, and the laptop with the package and the user-data.
join_make_disks() {
  local host disk
  HOSTS_BASE=$(hosts_cloud_base)
  export HOSTS_BASE
  for host in h1 h2 h3 h4; do host_make "$host"; done
  install_on_disk h6

  for host in h1 h2 h3 h4 h6; do
    disk=$(host_disk "$host")
    touch "$disk/etc/cloud/cloud-init.disabled"
    rm -rf "$disk/etc/credstore" "$disk"/var/lib/apt/lists/*
  done
  for host in h3 h4; do systemctl --root "$(host_disk "$host")" enable --quiet nginx 2>/dev/null; done

  site_make_laptop h1 h2 h3 h4
  HOME=/root chroot "$(host_disk h6)" sh -ec "$(guide_text example/copy)
    sed -i 's/10\.0\.0\./$HOSTS_NET.1/g' fleet-*.yaml
    $(guide_text example/secret)
    $(guide_text example/user-data)" >/dev/null
  cp "$SYSTEM_DEB" "$(host_disk h6)/root/fleet/oxetcd_new.deb"
}

# join_print_nginx_runs: print what changes whenever nginx is restarted or reloaded.
join_print_nginx_runs() {
  local host
  for host in h3 h4; do host_run "$host" journalctl -o cat -u nginx | grep -E '^(Starting|Stopping|Reloading) '; done
}

join_announces() { [ "$(host_run h1 etcdctl ls /services/nginx | sed 's,.*/,,' | xargs)" = "$*" ]; }
join_shows() { site_as alice "etcdctl host show $1" | tee /dev/stderr | grep -E -- "$2"; }

# join_print_marking_hook NAME: print a hook that creates /run/NAME.
join_print_marking_hook() { echo "{key: /system/static, templates: [{dest: /run/$1, inline: marked}]}"; }

# The servers join one after the other. Neither that nor the adoption touches nginx.
case_join() {
  local host block runs
  join_make_disks
  for host in h1 h2 h3 h4 h6; do host_start "$host"; done
  for host in h1 h2 h3 h4 h6; do host_wait "$host"; done
  runs=$(join_print_nginx_runs)

  is 3 grep -cE '(scp|ssh) ' <<<"$(guide_text hooks/join)"
  GUIDE_SETUP='cd fleet' guide h6 hooks/join >/dev/null
  for host in h1 h2 h3; do within 120 has_voters "$host" 3; done
  within 60 guide h6 hooks/joined
  guide h6 example/laptop >/dev/null
  within 60 fleet_has_groups h3 h4

  for block in hooks/fetch hooks/hook hooks/keys hooks/compare hooks/adopt hooks/announcer hooks/announce; do
    site_guide alice "$block" >/dev/null
  done
  within 30 join_announces h3 h4
  is "$runs" join_print_nginx_runs
}

# Joining again restarts nothing.
scenario_join_repeat() {
  local host before command
  command=$(print_block docs/cluster/cloud-config.md "Join a running server" 1)

  for host in h3 h4; do
    before=$(host_run "$host" systemctl show -P InvocationID etcd etcd-hooks nginx)
    cp "$(host_disk "$host")/etc/credstore/etcd.cloud-config" "$(host_disk h6)/root/worker.yaml"
    print_failure 0 host_run h6 "cd; ${command/app1 sudo/$(host_address "$host")}" >/dev/null
    within 30 host_run "$host" 'systemctl list-jobs | grep "No jobs"'
    is "$before" host_run "$host" systemctl show -P InvocationID etcd etcd-hooks nginx
  done
}

# h1 may read every key, has nginx's file and runs a hook service, but has no group.
scenario_join_no_group() {
  local host file=/etc/nginx/sites-available/default
  join_print_marking_hook local | host_run h1 'cat >/etc/etcd/hooks.d/local.yaml && systemctl start etcd-hooks'
  within 30 join_shows h1 'local.*up to date'

  site_edit nginx/vars.yml 's,html,html/.,'
  site_as alice 'echo "healthy-for: 0" >>nginx/hook.yaml'
  says "$(print_failure 0 site_as alice 'etcdctl apply static.yaml --wait')" 'will run on h3, h4$' 'hook local.: h1: applied'

  for host in h3 h4; do says "$(host_run "$host" cat "$file")" 'html/\.;'; done
  says "$(host_run h1 cat "$file")" 'www/html;'
  # A blank line ends the table of hooks, and the status of the backups follows.
  is local host_run h1 "etcdctl hook status | awk 'NR > 3 && !NF { exit } NR > 3 { print \$1 }'"
  host_run h1 'rm /etc/etcd/hooks.d/local.yaml && systemctl reload etcd-hooks'
}

# h3 sees a guest's hook while guests may write it. h4 first sees it after guests are locked out.
scenario_join_guest() {
  local host
  host_run h4 systemctl stop etcd-hooks
  site_as alice "etcdctl role grant guest --path '/hooks/static/*' --readwrite" >/dev/null
  within 30 host_run h4 curl -fsS -X PUT http://127.0.0.1:4001/v2/keys/hooks/static/guest \
    --data-urlencode "value=$(join_print_marking_hook guest)"
  within 30 join_shows h3 /hooks/static/guest

  site_as alice "etcdctl role revoke guest --path '/hooks/static/*' --readwrite" >/dev/null
  host_run h4 systemctl start etcd-hooks
  within 30 join_shows h4 /hooks/static/guest
  within 30 join_shows h4 'nginx .*up to date'
  for host in h3 h4; do host_run "$host" test ! -e /run/guest || fail "$host has run the hook of a guest"; done

  # The same text runs once an administrator has applied it.
  site_edit static.yaml "/hook.yaml/a\\    guest: '$(join_print_marking_hook guest)'"
  site_apply_hooks static
  for host in h3 h4; do is marked host_run "$host" cat /run/guest; done
}

# Any local user could have bound the worker's plain port, so the hook service takes no hook from there.
scenario_join_unverified() {
  site_as alice 'echo password | etcdctl user add plain && etcdctl user grant plain --roles worker' >/dev/null
  site_add_drop_in h4 etcd-hooks 'Environment=ETCDCTL_PEERS=http://127.0.0.1:4001 ETCDCTL_USERNAME=plain:password'
  host_run h4 systemctl stop etcd-hooks
  site_edit static.yaml "/hook.yaml/a\\    later: '$(join_print_marking_hook later)'"
  site_as alice 'etcdctl apply static.yaml' >/dev/null

  host_run h4 systemctl start --no-block etcd-hooks
  within 30 host_run h3 test -e /run/later
  within 30 join_shows h4 'verified'
  host_run h4 test ! -e /run/later || fail "h4 has run a hook from an unverified connection"

  site_remove_drop_in h4 etcd-hooks
  host_run h4 systemctl restart etcd-hooks
  within 30 host_run h4 test -e /run/later
}

scenario_join_retire() {
  local host block
  for block in hooks/last-hook hooks/stop hooks/remove; do site_guide alice "$block" >/dev/null; done

  within 30 join_announces
  for host in h3 h4; do
    is inactive print_property "$host" nginx ActiveState
    is disabled print_property "$host" nginx UnitFileState
  done

  # The stored document outlasts a reboot.
  host_reboot h4
  within 60 host_run h4 etcdctl ls /services/nginx
  within 60 is_active h4 etcd-hooks
}
