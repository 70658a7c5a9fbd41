# Scenarios of the case `shop` that run only by name or with SYSTEM_ALL=1.
#
# shellcheck shell=bash

# shop_try_mistake FILE SCRIPT PATTERN...: check that an edit with sed fails on a host with such a message, and is undone.
shop_try_mistake() {
  shop_set shop health-timeout 5
  shop_edit "$1" "$2"
  shop_apply_bad "${@:3}"
  within 30 shop_serves h4 h2 h3
}

# The mistakes that tests/fleet/test_sites_mistakes.py leaves out, because only a host can find them.
scenario_shop_mistakes() { # optional
  shop_start_load
  shop_try_mistake shop s,/index.html,/health, 404 'shop/service.yaml:5: error'
  shop_try_mistake shop s/8000/8080/ 8080 'shop/service.yaml:4: error'
  shop_try_mistake shop s/python3/pyhton3/ 'Unable to locate package' 'shop/service.yaml:2: error'
  shop_try_mistake unit s/http.server/http.servr/ 'No module named' 'shop/service.yaml:3: error'
  shop_try_mistake nginx '/proxy_pass/s/;//' 'shop\.conf:[0-9]+' 'edge/service.yaml:[0-9]+: error'
  shop_check_no_outage
}

# `nginx -t` accepts this route. Requests fail until the rollback, so the scenario has no load.
scenario_shop_route() { # optional
  shop_set edge health-timeout 5
  shop_set edge healthy-for 10
  shop_edit nginx s,http://shop,https://shop,
  shop_apply_bad 'status 502' 'edge/service.yaml:[0-9]+: error'
  within 30 shop_serves h4 h2 h3
}

# The unit may start once an hour, which must block neither a restart nor a rollback.
scenario_shop_start_limit() { # optional
  shop_start_load
  shop_edit unit 's/^\[Unit\]/&\nStartLimitIntervalSec=1h\nStartLimitBurst=1/'
  shop_apply
  print_failure 0 shop_run 'etcdctl restart shop' >/dev/null
  shop_try_mistake unit s/http.server/http.servr/ shop

  shop_edit unit /StartLimit/d
  shop_apply
  shop_check_no_outage
}

# A local fault ends the main unit of h1 every 9 s, so the instance is in the balancer most of the time, but passes no hold.
scenario_shop_main_crash_loop() { # optional
  local said start
  start=$(shop_run 'git rev-parse HEAD')
  shop_place web hosts 'h1, h2, h3'
  shop_apply

  host_run h1 'mkdir -p /run/systemd/system/shop.service.d
    printf "[Service]\nRuntimeMaxSec=9\nRestartSec=0\n" >/run/systemd/system/shop.service.d/fault.conf
    systemctl daemon-reload; systemctl restart shop'
  within 60 host_run h1 'systemctl show shop | grep -qx NRestarts=2'

  shop_set shop healthy-for 12
  shop_edit page 's/shop /steady shop /'
  said=$(print_failure 5 shop_run 'etcdctl apply .')
  [[ ! $said =~ [0-9]' failed and was undone' ]] || fail "the good change was undone: $said"
  says "$(host_run h6 curl http://h2:8000/ http://h3:8000/)" 'steady shop .* on h2' 'steady shop .* on h3'

  shop_edit unit s/http.server/http.servr/
  says "$(print_failure 5 shop_run 'etcdctl apply .')" '[0-9] failed and was undone'

  host_run h1 'rm -r /run/systemd/system/shop.service.d; systemctl daemon-reload; systemctl restart shop'
  within 180 shop_run 'etcdctl status .'
  shop_run "git restore --source $start --staged --worktree ."
  shop_apply
}

# A local fault ends the worker of h1 every 7 s. systemd restarts it at once, so nearly every probe passes.
scenario_shop_crash_loop() { # optional
  local said start
  start=$(shop_run 'git rev-parse HEAD')
  printf '%s\n' '[Service]' Restart=always 'ExecStart=/bin/sh -c "sleep 7; until test -e /srv/outage; do sleep 1; done; exit 1"' \
    '[Install]' WantedBy=multi-user.target | shop_write services/shop/files/etc/systemd/system/worker.service
  shop_set shop restart '[shop, worker]'
  shop_place web hosts 'h1, h2, h3'
  shop_apply
  shop_start_load

  host_run h1 touch /srv/outage
  within 90 shop_serves h4 h2 h3
  shop_edit shop /^healthy-for/d
  shop_edit page 's/shop /calm shop /'
  said=$(print_failure 5 shop_run 'etcdctl apply .')
  [[ ! $said =~ [0-9]' failed and was undone' ]] || fail "the good change was undone: $said"
  says "$(host_run h6 curl http://h2:8000/ http://h3:8000/)" 'calm shop .* on h2' 'calm shop .* on h3'

  host_run h1 rm /srv/outage
  within 180 shop_run 'etcdctl status .'
  shop_run "git restore --source $start --staged --worktree ."
  shop_apply
  shop_check_no_outage
}

# The announcer's unit follows the service's unit, port and health command. That command must survive systemd's quoting.
scenario_shop_announcer() { # optional
  shop_start_load
  shop_edit unit s/8000/8005/
  shop_run 'cd services/shop/files/etc/systemd/system; mv shop.service cart.service'
  shop_write shop <<'END'
restart: cart
port: 8005
health: |
  text="it's 100% \"é\""
  printf '%s\n' "${text}" '$HOME %n \t' >>"/run/health${ETCD_ANNOUNCE_KEY:+-announcer}"
END
  shop_apply
  is $'it\'s 100% "é"\n$HOME %n \\t' host_run h2 head -n 2 /run/health-announcer
  is inactive print_property h2 shop ActiveState
  is /etc/systemd/system/cart.service.wants host_run h2 find /etc/systemd/system -type l -name '*shop*' -printf %h

  host_reboot h2
  within 60 host_run h4 grep "$(host_address h2):8005" /etc/nginx/conf.d/shop.conf

  shop_run 'git revert --no-commit HEAD'
  shop_apply
  shop_check_no_outage
}

# A service with a hand-written hook and announcer takes the steps of docs/sites/from-ansible.md.
scenario_shop_adoption() { # optional
  local before unit=/etc/systemd/system/wiki.service announcer=/etc/etcd/announce.d/wiki.conf
  sed 's,/srv/shop 8000,/srv 8002,' "$(shop_path unit)" | shop_write "services/wiki/files$unit"
  host_run h1 etcdctl set /config/wiki/unit "$(cat "$(shop_path "services/wiki/files$unit")")"$'\n' >/dev/null
  host_run h1 'cat >/etc/etcd/hooks.d/wiki.yaml && systemctl reload-or-restart etcd-hooks' <<END
key: /config/wiki
files:
  - {dest: $unit, copy: /config/wiki/unit, mode: "0644"}
  - {dest: $announcer, inline: "ETCD_ANNOUNCE_VALUE={{ host.address }}:8002", create-dirs: true}
prune: true
services: [wiki]
command: systemctl enable wiki etcd-announce@wiki && systemctl restart wiki
on-failure: rollback
rollout: {at-once: 1}
healthy-for: 0
END
  within 60 host_run h1 etcdctl get /services/wiki/h1
  before=$(shop_print_starts wiki h1)

  printf '%s\n' 'restart: wiki' 'port: 8002' 'healthy-for: 0' | shop_write services/wiki/service.yaml
  echo '  wiki: {hosts: [h1], services: [wiki]}' >>"$(shop_path site.yaml)"
  print_failure 0 shop_join h1 >/dev/null
  shop_apply
  host_run h1 'rm /etc/etcd/hooks.d/wiki.yaml && systemctl reload etcd-hooks'
  within 30 host_run h1 etcdctl get /services/production.wiki/h1
  is active print_property h1 etcd-announce@wiki ActiveState

  echo "files: {$announcer: {absent: true}}" >>"$(shop_path services/wiki/service.yaml)"
  shop_apply
  is inactive print_property h1 etcd-announce@wiki ActiveState
  is active print_property h1 wiki ActiveState
  is "$before" shop_print_starts wiki h1
}

# The new worker h5 serves production, and then moves to staging.
scenario_shop_staging() { # optional
  local commands
  shop_make_host h5
  command install -D -m 600 "$(host_disk h6)/root/.ssh/id_ed25519.pub" "$(host_disk h5)/root/.ssh/authorized_keys"
  host_boot h5
  shop_start_load
  shop_place web hosts 'h2, h3, h5'
  shop_guide tutorial/join 'site join=site join --host h5'
  shop_apply
  within 30 shop_serves h4 h2 h3 h5

  shop_place web hosts 'h2, h3'
  shop_apply
  shop_check_retired shop h5

  shop_write staging.yaml <<END
name: staging
$(grep ^members: "$(shop_path site.yaml)")
groups:
  trial: {hosts: [h5], services: [shop], vars: {version: staged}}
END
  shop_commit
  commands=$(print_block docs/sites/deploy.md "Add staging" 1)
  # Forget the worker once it has the new token, or it would enrol again with its old role.
  commands=${commands/etcdctl apply/etcdctl host forget s1; etcdctl apply}
  print_failure 0 shop_run "${commands//s1/h5}" >/dev/null

  says "$(host_run h6 curl http://h5:8000/)" 'staged on h5'
  print_failure 4 host_run h5 etcdctl ls /services/production.shop >/dev/null
  shop_check_no_outage
  ! grep -m 1 staged "$(site_requests)" || fail "staging has served a request of production"

  # Later scenarios expect the guide's four hosts.
  host_end h5
  shop_run 'etcdctl host forget h5' >/dev/null
}

# The fleet's secret is replaced while a worker is off.
scenario_shop_new_secret() { # optional
  local host saved=/root/.config/etcdctl/sites/production/fleet.secret
  shop_make_host h5
  command install -D -m 600 "$(host_disk h6)/root/.ssh/id_ed25519.pub" "$(host_disk h5)/root/.ssh/authorized_keys"
  host_boot h5
  echo '  spare: {hosts: [h5]}' >>"$(shop_path site.yaml)"
  shop_guide tutorial/join 'site join=site join --host h5'
  within 60 shop_run 'etcdctl host show h5'
  shop_run "git checkout -q site.yaml; cp $saved ~/old.secret"
  host_crash h5

  shop_start_load
  shop_guide access/replace 'replace-secret=replace-secret --yes'
  host_start h5
  within 120 shop_run 'etcdctl doctor | grep -F "have every CA (1)"'

  # The member's cloud-config and its credential still have the old secret.
  host_reboot h1
  within 120 shop_run 'etcdctl doctor | grep -F "all members answer"'
  for host in h1 h2 h3; do
    says "$(print_failure 3 shop_run "etcdctl -C https://$(host_address "$host"):4001 site login --secret-file ~/old.secret")" 'this secret was replaced'
  done
  says "$(host_run h1 'etcdctl token new --role production.host' | cut -d . -f 3 | cut -c -80)" \
    "$(shop_run 'etcdctl site user-data h4' | sed -n 's/.*"oxetcd1[.][^.]*[.]//p' | cut -c -80)"

  shop_check_no_outage

  host_end h5
  shop_run 'etcdctl host forget h5' >/dev/null
  scenario_shop_rebuild
}

# shop_move_host HOST OLD NEW: give a host another address.
shop_move_host() {
  ip -n "$HOSTS_BRIDGE-$1" address del "$2/24" dev eth0
  ip -n "$HOSTS_BRIDGE-$1" address add "$3/24" dev eth0
}

shop_is_edge_at() { [ "$(host_run h1 etcdctl get /services/production.edge/h4)" = "$1:80" ]; }

# A worker gets another address, as from DHCP: first at a boot, and then while it runs. Its announcer follows without an operator.
scenario_shop_new_address() { # optional
  local old new
  old=$(host_address h4) new=$(host_address h14)
  host_crash h4
  shop_move_host h4 "$old" "$new"
  host_boot h4
  within 120 shop_is_edge_at "$new"
  within 60 shop_run 'etcdctl status .'

  shop_move_host h4 "$new" "$old"
  within 180 shop_is_edge_at "$old"
  within 60 shop_run 'etcdctl status .'
  shop_serves h4 h2 h3
}

# The announcer for the new address fails too. `status` says so until the operator has repaired it.
scenario_shop_failed_move() { # optional
  local old new started=$EPOCHSECONDS folder=/run/systemd/system/etcd-announce@production.edge.service.d
  old=$(host_address h4) new=$(host_address h14)
  host_run h4 "mkdir $folder; printf '[Service]\nEnvironment=ETCD_ANNOUNCE_CHECK=false\n' >$folder/wrong.conf"
  shop_move_host h4 "$old" "$new"
  within 180 host_run h4 "journalctl -u etcd-hooks --since @$started | grep 'edge: moved etcd-announce@'"
  within 60 host_run h1 '! etcdctl get /services/production.edge/h4'
  print_failure 5 shop_run 'etcdctl status .' >/dev/null

  host_run h4 "rm -r $folder; systemctl daemon-reload; systemctl restart etcd-announce@production.edge"
  within 180 shop_is_edge_at "$new"
  shop_move_host h4 "$new" "$old"
  within 180 shop_is_edge_at "$old"
  within 60 shop_run 'etcdctl status .'
}

# shop_move_member OLD NEW: move h3 by the steps of docs/cluster/members.md, and check that it serves requests again.
shop_move_member() {
  local host
  shop_move_host h3 "$1" "$2"
  sed -i "s/$1/$2/" "$(shop_path site.yaml)" "$(host_disk h6)/etc/hosts"
  for host in h3 h1 h2 h4; do print_failure 0 shop_join "$host" >/dev/null; done
  shop_commit
  print_failure 0 shop_run 'etcdctl apply .' >/dev/null

  within 180 host_run h4 grep -F "$2:8000" /etc/nginx/conf.d/shop.conf
  within 30 shop_run 'curl -m 3 http://h4/ | grep "on h3"'
  within 60 shop_run 'etcdctl status .'
}

scenario_shop_moved_member() { # optional
  shop_move_member "$(host_address h3)" "$(host_address h13)"
  shop_move_member "$(host_address h13)" "$(host_address h3)"
  within 30 shop_serves h4 h2 h3
}
