# Cases of tests/system/run: the package oxetcd-client beside Debian's etcd, on a laptop, and as a .rpm.
#
# shellcheck shell=bash
# shellcheck disable=SC2016 # The shells of the hosts expand these.

CLIENT_PASSWORD='a "long" # word'

# What confd 0.16.0 renders for the resource and the keys of the case `client`.
CLIENT_RENDERED=$'upstream shop {\n  server 10.0.0.1:80; # a\n  server 10.0.0.2:80; # b\n}'

# client_copy_packages HOST: put both packages where a build leaves them.
client_copy_packages() {
  local folder
  folder=$(host_disk "$1")/root/target/package
  mkdir -p "$folder"
  cp -r "${SYSTEM_DEB%/*}"/{client,oxetcd-*.rpm} "$SYSTEM_DEB" "$folder"
  echo 'APT::Get::Assume-Yes "true";' >"$(host_disk "$1")/etc/apt/apt.conf.d/yes"
}

# client_admin ARGUMENT...: run etcdctl of etcd 3 as its user root. It stays on the host when its package is removed.
client_admin() {
  host_run h1 /root/etcdctl --endpoints https://127.0.0.1:2379 --cacert /etc/ssl/etcd/ca.crt \
    --cert /etc/ssl/etcd/client.crt --key /etc/ssl/etcd/client.key --user root:root "$@"
}

client_boot_etcd() {
  local disk tls=/etc/ssl/etcd
  disk=$(host_disk h1)
  make_with_debian h1
  client_copy_packages h1
  cp "$disk/usr/bin/etcdctl" "$disk/root"

  mkdir "$disk$tls"
  (cd "$disk$tls" && create_authority h1)
  chroot "$disk" chown etcd: "$tls/h1.key"
  printf 'ETCD_%s\n' {LISTEN,ADVERTISE}_CLIENT_URLS=https://127.0.0.1:2379 CLIENT_CERT_AUTH=true \
    CERT_FILE=$tls/h1.crt KEY_FILE=$tls/h1.key TRUSTED_CA_FILE=$tls/ca.crt >>"$disk/etc/default/etcd"
  host_boot h1

  within 60 client_admin put /prod/shop/a 10.0.0.1:80
  {
    client_admin put /prod/shop/b 10.0.0.2:80
    client_admin put /shop/c 'outside the prefix'
    client_admin user add root:root
    client_admin user grant-role root root
    client_admin user add "confd:$CLIENT_PASSWORD"
    client_admin role add confd
    client_admin role grant-permission confd --prefix read /prod/
    client_admin user grant-role confd confd
    client_admin auth enable
  } >/dev/null 2>&1
}

# client_write_confd: give h1 the files that a working confd leaves.
client_write_confd() {
  local folder
  folder=$(host_disk h1)/etc/confd
  mkdir -p "$folder"/{conf.d/web,templates}
  cat >"$folder/confd.toml" <<END
backend = "etcdv3"
nodes = ["127.0.0.1:2379"]
prefix = "/prod"
client_cakeys = "/etc/ssl/etcd/ca.crt"
client_cert = "/etc/ssl/etcd/client.crt"
client_key = "/etc/ssl/etcd/client.key"
basic_auth = true
username = "confd"
password = '$CLIENT_PASSWORD'
watch = true
log-level = "debug"
END
  printf '%s\n' '[template]' 'src = "shop.tmpl"' 'dest = "/etc/shop.conf"' 'keys = ["/shop"]' \
    'reload_cmd = "echo reload >>/var/log/reloads"' >"$folder/conf.d/web/shop.toml"
  printf '%s\n' 'upstream shop {' '{{- range gets "/shop/*"}}' '  server {{.Value}}; # {{base .Key}}' '{{- end}}' '}' \
    >"$folder/templates/shop.tmpl"
  echo "$CLIENT_RENDERED" >"$(host_disk h1)/etc/shop.conf"

  printf '%s\n' '[Service]' 'ExecStart=sleep infinity' '[Install]' 'WantedBy=multi-user.target' \
    >"$(host_disk h1)/etc/systemd/system/confd.service"
  host_run h1 systemctl enable --now --quiet confd
}

client_print_listeners() { host_run h1 'ss -Hlntu | tr -s " " | sort; systemctl show -P InvocationID etcd'; }
client_print_runs() { host_run h1 cat /var/log/reloads /var/log/events; }
client_has_runs() { [ "$(client_print_runs)" = "$1" ] || { client_print_runs >&2 && false; }; }
client_is_up_to_date() { host_run h1 'oxetcdctl hook status | grep -q "^2 up to date"'; }

# client_check_follows VALUE: change a key, and check that each hook runs its command once more, and for nothing else.
client_check_follows() {
  local disk reloads events
  disk=$(host_disk h1)
  reloads=$(<"$disk/var/log/reloads") events=$(<"$disk/var/log/events")
  within 60 client_admin get /prod
  client_admin put /prod/shop/a "$1" >/dev/null

  within 90 grep -F "server $1; # a" "$(host_disk h1)/etc/shop.conf"
  within 60 grep -xF "$1" "$(host_disk h1)/var/log/events"
  within 30 client_is_up_to_date
  within 10 client_has_runs "$(printf '%s\n' "$reloads" reload "$events" "$1")"
}

# The package changes nothing about a running etcd, and a converted resource has the bytes of confd.
case_client() { # optional
  local before
  client_boot_etcd
  client_write_confd

  before=$(client_print_listeners)
  guide h1 from-confd/install >/dev/null
  is "$before" client_print_listeners
  is "" host_run h1 "systemctl list-units --plain --no-legend 'etcd-*'"
  succeeds 'dpkg --verify etcd-server etcd-client oxetcd-client | grep -v /etc/default/etcd || true; etcdctl version'
  has_said 'etcdctl version: 3.'
  is "" host_run h1 'systemd-analyze verify --man=no etcd-hooks.service etcd-hook@x.service etcd-hooks-metrics.timer 2>&1'
  cmp packaging/etc/needrestart.conf "$(host_disk h1)/etc/needrestart/conf.d/oxetcd-client.conf"
  host_run h1 test -f /usr/share/man/man1/oxetcdctl-hook-convert.1.gz -a -f /usr/share/man/man5/etcd-hooks.5.gz

  says "$(guide h1 from-confd/convert)" log-level
  guide h1 from-confd/compare >/dev/null
  is 600 host_run h1 stat -c %a /etc/etcd/client.password

  printf '%s\n' 'api: v3' 'key: /prod/shop' 'recursive: true' 'command: echo $ETCD_WATCH_VALUE >>/var/log/events' \
    >"$(host_disk h1)/etc/etcd/hooks.d/events.yaml"
  succeeds 'echo start | tee /var/log/reloads >/var/log/events; oxetcdctl hook check'
  guide h1 from-confd/switch >/dev/null
  within 30 client_is_up_to_date
  guide h1 from-confd/status >/dev/null
  is "$CLIENT_RENDERED" host_run h1 cat /etc/shop.conf
  is $'start\nstart' client_print_runs
  client_check_follows 10.0.1.1:80
}

# No command advises a setting that etcd lacks, and the check says that hosts take no turns there.
scenario_client_advice() {
  succeeds 'oxetcdctl hook new web --dir drafts; oxetcdctl hook check drafts/web.yaml; grep -x "api: v3" drafts/web.yaml'
  is 0 print_failure 1 host_run h1 grep -c -e rollout -e '\betcdctl' /root/drafts/web.yaml
  succeeds "echo 'rollout: {at-once: 1}' >>drafts/web.yaml; oxetcdctl hook check drafts/web.yaml 2>&1 | grep 'take no turns'"
}

scenario_client_reboot() {
  host_reboot h1
  client_check_follows 10.0.2.1:80
}

# The hooks miss a change, and etcd forgets its history.
scenario_client_compaction() {
  local revision
  host_run h1 systemctl stop etcd-hooks
  client_admin put /prod/shop/a 10.0.3.1:80 >/dev/null
  client_admin put /elsewhere 1 >/dev/null
  revision=$(client_admin put /elsewhere 2 --write-out fields | sed -n 's/^"Revision" : //p')
  client_admin compact --physical "$revision" >/dev/null

  host_run h1 systemctl start etcd-hooks
  within 60 grep -F 'server 10.0.3.1:80;' "$(host_disk h1)/etc/shop.conf"
  within 60 grep -xF 10.0.3.1:80 "$(host_disk h1)/var/log/events"
  within 30 client_is_up_to_date
  client_check_follows 10.0.3.2:80
}

scenario_client_upgrade() {
  local before
  before=$(print_property h1 etcd-hooks InvocationID)
  succeeds 'apt-get install --reinstall ./target/package/client/oxetcd-client_*.deb'
  within 30 has_restarted h1 etcd-hooks "$before"
  client_check_follows 10.0.4.1:80
}

# oxetcd takes over etcd's data and the hooks, and purging the client package then touches neither.
scenario_client_takeover() {
  local before
  succeeds 'apt-get install ./target/package/oxetcd_*.deb'
  within 90 is_active h1 etcd-hooks
  is /usr/bin/etcdctl host_run h1 'readlink /proc/$(systemctl show -P MainPID etcd-hooks)/exe'
  client_check_follows 10.0.5.1:80

  before=$(print_files /etc/etcd /etc/systemd/system)
  succeeds 'apt-get purge oxetcd-client; test -z "$(dpkg --verify oxetcd)"; ls /var/lib/etcd-hooks/events.state'
  is "$before" print_files /etc/etcd /etc/systemd/system
  host_reboot h1
  client_check_follows 10.0.5.2:80
}

# On the way back, purging oxetcd leaves the hooks to the client package. Purging that too leaves only the operator's files.
scenario_client_way_back() {
  local before
  succeeds 'systemctl stop etcd'
  put_back_etcd_files /var/lib/etcd/default
  succeeds 'apt-get install ./target/package/client/oxetcd-client_*.deb etcd-server'
  within 90 is_active h1 etcd-hooks
  is enabled host_run h1 systemctl is-enabled etcd-hooks

  before=$(print_files /etc/etcd/hooks.d /etc/etcd/client.*)
  succeeds 'apt-get purge oxetcd; test -z "$(dpkg --verify oxetcd-client)"; ls /var/lib/etcd-hooks/events.state'
  is enabled host_run h1 systemctl is-enabled etcd-hooks
  is_active h1 etcd-hooks

  succeeds 'apt-get purge oxetcd-client; test ! -e /var/lib/etcd-hooks; ! systemctl is-active etcd-hooks'
  is "" host_run h1 find /etc/systemd/system -name 'etcd-*'
  is "$before" print_files /etc/etcd/hooks.d /etc/etcd/client.*
  is_active h1 etcd
}

# Releases up to 0.7.0 know no client package, so their own script would purge its hooks.
case_client_purge_old() { # optional
  local old=${SYSTEM_PREVIOUS_DEB-$SYSTEM_DEB}
  local kept='/var/lib/etcd-hooks/a.state /etc/systemd/system/multi-user.target.wants/etcd-hook@a.service'
  boot_new h1
  client_copy_packages h1
  install h1 "$old"
  succeeds "sed -i 's/.*oxetcd-client.*|| remove_hooks/remove_hooks/; /oxetcd-client/d' \$(dpkg-query --control-path oxetcd postrm)"

  succeeds 'apt-get remove oxetcd; apt-get install ./target/package/client/oxetcd-client_*.deb'
  succeeds "mkdir -p /var/lib/etcd-hooks; touch /var/lib/etcd-hooks/a.state; systemctl enable etcd-hook@a"
  succeeds "apt-get purge oxetcd; ls $kept; test ! -e /var/lib/etcd/member"
}

# A laptop with only the client package joins a host, and applies a site.
case_client_site() { # optional
  local host
  for host in h1 h6; do shop_make_host "$host"; done
  site_make_laptop h1
  client_copy_packages h6
  for host in h1 h6; do host_boot "$host"; done
  guide h6 install/client >/dev/null

  says "$(host_run h6 'cd; oxetcdctl init shop')" '^  oxetcdctl apply'
  host_run h6 'cd ~/shop; rm -r services/edge; cat >site.yaml' <<END
name: production
members: {h1: $(host_address h1)}
groups:
  web: {hosts: [h1], services: [shop], vars: {version: 1.3.0}}
END
  shop_run 'oxetcdctl site join ../target/package/oxetcd_*.deb && oxetcdctl apply && oxetcdctl plan' >/dev/null
  says "$(host_run h6 curl -sf "$(host_address h1):8000/index.html")" 1.3.0
  host_run h6 'test ! -e /usr/bin/etcdctl -a ! -e /usr/bin/etcd && ! getent passwd etcd'
}

# client_swap_rpm FILE: replace one package by the other, and check that the hook goes on without running its command again.
client_swap_rpm() {
  local before
  before=$(print_property h1 etcd-hooks InvocationID)
  succeeds "dnf install -y --allowerasing target/package/$1"
  within 30 has_restarted h1 etcd-hooks "$before"
  within 30 host_run h1 'oxetcdctl hook status | grep -q "^1 up to date"'
  is enabled host_run h1 systemctl is-enabled etcd-hooks
  is run host_run h1 cat /var/log/runs
}

case_client_rpm() { # optional
  install_on_disk h2
  echo "ETCD_ADDR=$(host_address h2):4001" >>"$(host_disk h2)/etc/default/etcd"
  host_boot h2
  HOSTS_BASE=$(hosts_derive dnf-1 'mkdir -p /etc/yum.repos.d' dnf rpm gpg) boot_new h1
  register_system h1 "${SYSTEM_DEB%/*}"/oxetcd-*.rpm
  client_copy_packages h1

  succeeds "dnf install -y target/package/client/oxetcd-client-*.rpm
    echo 'peers = \"$(host_address h2)\"' >/etc/etcd/client.conf
    echo '{key: /a, templates: [{dest: /etc/a, inline: a}], command: echo run >>/var/log/runs}' >/etc/etcd/hooks.d/a.yaml
    systemctl enable --now etcd-hooks"
  within 30 host_run h1 test -s /var/log/runs

  client_swap_rpm 'oxetcd-*.rpm'
  is_refused 'dnf install -y target/package/client/oxetcd-client-*.rpm' --allowerasing
  client_swap_rpm 'client/oxetcd-client-*.rpm'

  # The function with which `site join` installs a package, which does without dnf.
  cp src/cli/ctl/site/join/host.sh "$(host_disk h1)/root"
  succeeds 'package=$(ls $PWD/target/package/oxetcd-*.rpm); . ./host.sh; rpm_install simulated; rpm -q oxetcd-client; rpm_install'
  succeeds '! rpm -q oxetcd-client && test -L /usr/bin/oxetcdctl && systemctl is-enabled etcd-hooks'
  within 30 host_run h1 'oxetcdctl hook status | grep -q "^1 up to date"'
  client_swap_rpm 'client/oxetcd-client-*.rpm'
  succeeds 'dnf remove -y --noautoremove oxetcd-client; test ! -e /usr/bin/oxetcdctl; ! systemctl is-active etcd-hooks'
  is "" host_run h1 find /etc/systemd/system -name 'etcd-*'
}

# client_give_to_etcd: do what Autobase's role does at each run.
client_give_to_etcd() { host_run h1 'mkdir -p /etc/etcd; chown etcd: /etc/etcd; chmod 0700 /etc/etcd'; }

# /etc/etcd belongs to the user etcd. The guide works all the same, and no file of that user reaches a process of root.
case_foreign_owner() { # optional
  client_boot_etcd
  client_write_confd
  client_give_to_etcd

  says "$(guide h1 from-confd/install)" 'in /etc/oxetcd'
  says "$(guide h1 from-confd/convert)" '^/etc/oxetcd/hooks.d/web-shop.yaml'
  guide h1 from-confd/compare >/dev/null
  printf '%s\n' 'api: v3' 'key: /prod/shop' 'recursive: true' 'command: echo $ETCD_WATCH_VALUE >>/var/log/events' \
    >"$(host_disk h1)/etc/oxetcd/hooks.d/events.yaml"
  succeeds 'echo start | tee /var/log/reloads >/var/log/events'
  guide h1 from-confd/switch >/dev/null
  within 30 client_is_up_to_date
  guide h1 from-confd/status >/dev/null
  client_check_follows 10.0.1.1:80
  is 'etcd 700' host_run h1 "stat -c '%U %a' /etc/etcd"

  succeeds 'cd /etc/etcd; rm -rf hooks.d; runuser -u etcd -- sh -ec "mkdir hooks.d announce.d; echo invalid >client.conf
    echo \"{key: /prod, api: v3, initial: true, command: touch /run/foreign}\" >hooks.d/foreign.yaml
    echo ETCD_ANNOUNCE_VALUE=foreign >announce.d/web.conf"'
  client_give_to_etcd
  host_reboot h1
  client_check_follows 10.0.2.1:80
  host_run h1 test ! -e /run/foreign
  is '/etc/oxetcd/announce.d/web.conf (ignore_errors=yes)' print_property h1 etcd-announce@web EnvironmentFiles
}

# Hooks that were in /etc/etcd before its owner changed are named in time, and the manual's commands move them.
scenario_foreign_owner_later() {
  succeeds 'systemctl stop etcd-hooks; rm -r /etc/etcd; mv /etc/oxetcd /etc/etcd; systemctl daemon-reload; systemctl start etcd-hooks'
  within 30 client_is_up_to_date
  client_give_to_etcd
  says "$(host_run h1 'oxetcdctl hook status 2>&1 || true')" 'no hook will start again.*/etc/oxetcd'

  # No announcer starts with that user's variables, although systemd has not been reloaded since.
  succeeds 'systemd-run --unit web sleep infinity; mkdir -p /etc/etcd/announce.d
    printf "%s\n" ETCD_ANNOUNCE_VALUE=up ETCD_ANNOUNCE_API=v3 >/etc/etcd/announce.d/web.conf'
  is_refused 'systemctl start etcd-announce@web' 'dependency'
  is failed print_property h1 etcd-directory-check ActiveState

  guide h1 install/separate >/dev/null
  within 30 client_is_up_to_date
  client_check_follows 10.0.3.1:80
  succeeds 'systemctl stop web; systemctl reset-failed etcd-directory-check'
}
