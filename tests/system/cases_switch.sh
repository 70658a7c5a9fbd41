# Cases of tests/system/run: the package on a host that has another etcd. No step may lose or change its data or ours.
#
# shellcheck shell=bash

# make_with_debian HOST: make a host with Debian's etcd, which has not run yet.
make_with_debian() {
  HOSTS_BASE=$(hosts_etcd_base) host_make "$1"
  rm "$(host_disk "$1")/etc/credstore/etcd.peer-secret"
}

# boot_with_debian: boot h1 with Debian's etcd, a key in it, and our packages in /root.
boot_with_debian() {
  make_with_debian h1
  cp "${SYSTEM_DEB%/*}"/{etcd-server_*.deb,oxetcd-*.rpm} "$SYSTEM_DEB" "$(host_disk h1)/root"
  echo 'APT::Get::Assume-Yes "true";' >"$(host_disk h1)/etc/apt/apt.conf.d/yes"
  host_boot h1
  within 30 host_run h1 etcdctl put old value
}

# succeeds COMMANDS: run commands in /root of h1, and keep their output for has_said. A question of dpkg is a failure.
succeeds() {
  host_run h1 "set -e; cd /root; $1" </dev/null >"$HOSTS_STATE/h1/said" 2>&1 ||
    { cat "$HOSTS_STATE/h1/said" >&2; fail "failed: $1"; }
}

# is_refused COMMANDS TEXT: check that commands fail, and print this text.
is_refused() {
  if host_run h1 "set -e; cd /root; $1" </dev/null >"$HOSTS_STATE/h1/said" 2>&1; then fail "not refused: $1"; fi
  has_said "$2"
}

has_said() { grep -qF -- "$1" "$HOSTS_STATE/h1/said" || { cat "$HOSTS_STATE/h1/said" >&2; fail "not said: $1"; }; }
# print_advice PATTERN: print the rest of the last output's line that matches.
print_advice() { tr -d '\r' <"$HOSTS_STATE/h1/said" | sed -n "s/^oxetcd: .*$1: //p"; }
# print_files PATH...: print the names, owners, modes and checksums of files.
print_files() { host_run h1 "{ find $* -printf '%p %U %G %m\n' && find $* -type f -exec sha256sum {} +; } | sort"; }
# print_etcd_files PATH...: print the same without oxetcd's files, and with etcd's at the paths that they had before the switch.
print_etcd_files() { print_files "$@" | sed -E '/\/member\/oxetcd|\/before-switch [0-9]|\/member\/snap( [0-9]+ [0-9]+ 6..)?$/d; s,/before-switch/,/,' | sort; }
# put_back_etcd_files DIRECTORY: take the manual's step before a return to etcd.
put_back_etcd_files() { succeeds "$(guide_text from-etcd/back-files | sed "s,/var/lib/etcd/default,$1,")"; }
print_old_key() { host_run h1 "${@:-etcdctl}" get --print-value-only old; }

# check_serves [ETCDCTL...]: check that oxetcd runs, and has the key of etcd.
check_serves() {
  within 30 is_active h1 etcd
  within 30 has_voters h1 1
  is value print_old_key "$@"
}

# check_stopped TEXT: check that oxetcd has refused to start because of etcd's data, and that nothing listens.
check_stopped() {
  within 20 has_state h1 etcd failed
  is 65 print_property h1 etcd ExecMainStatus
  is_refused 'systemctl status --full etcd' "$1"
  is "" print_listeners h1
}

# Debian's default configuration: the switch, a reboot, the way back, a second switch, and the purge of both packages.
case_debian() {
  local before options listeners ctl=(etcdctl --user root:secret) member=/var/lib/etcd/default/member
  # shellcheck disable=SC2034 # guide reads it
  local GUIDE_SETUP='export ETCDCTL_USER=root:secret'
  boot_with_debian
  succeeds 'etcdctl user add root:secret; etcdctl auth enable; echo "# edited" >>/etc/default/etcd'
  options=$(print_files /etc/default/etcd) listeners=$(print_listeners h1)
  guide h1 from-etcd/dry-run >/dev/null
  # The files count, not the running process, and they are read as the user etcd.
  is_refused 'cp -p /etc/default/etcd kept; printf "%s\n" ETCD_TLS_MIN_VERSION=SSL ETCD_DATA_DIR=/root >>/etc/default/etcd
    oxetcd/usr/bin/etcd -dry-run' "obstacle: ETCD_TLS_MIN_VERSION"
  has_said "obstacle: etcd runs on /var/lib/etcd/default, which oxetcd would not take over"
  has_said "have changed since etcd started"
  is member host_run h1 'mv /root/kept /etc/default/etcd; ls /var/lib/etcd/default'
  guide h1 from-etcd/snapshot >/dev/null
  succeeds "$(guide_text from-etcd/install)"
  has_said "wrote /etc/etcd/default-api"
  check_serves "${ctl[@]}"
  is "$listeners" print_listeners h1
  is_refused 'curl -s 127.0.0.1:2379/v3/kv/range -d "{\"key\":\"b2xk\"}"; false' "user name is empty"
  is h1 host_run h1 "${ctl[*]} member list | cut -d, -f3 | xargs"
  before=$(print_etcd_files "$member")
  succeeds "${ctl[*]} put new ours; systemctl start etcd-backup"
  is_active h1 etcd-backup.timer
  guide h1 from-etcd/hook
  guide h1 from-etcd/hook-run >/dev/null
  within 30 host_run h1 'journalctl -u etcd-hook@greet -o cat | grep -x hello'
  succeeds 'systemctl disable --now etcd-hook@greet; rm /etc/etcd/hooks.d/greet.yaml'
  host_reboot h1
  check_serves "${ctl[@]}"
  is ours host_run h1 "${ctl[@]}" get --print-value-only new
  is "$before" print_etcd_files "$member"
  is "$options" print_files /etc/default/etcd

  succeeds 'ETCDCTL_DEFAULT_API=2 etcdctl set /of-v2 1'
  guide h1 from-etcd/back-export >/dev/null
  succeeds 'systemctl stop etcd'
  guide h1 from-etcd/back-files
  guide h1 from-etcd/back-install >/dev/null
  is "$options" print_files /etc/default/etcd
  is "" host_run h1 'dpkg-divert --list /etc/default/etcd; find /etc/systemd -name 00-replaces-etcd.conf'
  is enabled host_run h1 systemctl is-enabled etcd
  is value print_old_key "${ctl[@]}"
  is "" host_run h1 "${ctl[@]}" get new
  is_refused './oxetcdctl --endpoints 127.0.0.1:2379 import keys.json' "for import --api v3"
  guide h1 from-etcd/back-import >/dev/null
  is ours host_run h1 "${ctl[@]}" get --print-value-only new
  is_refused 'oxetcd/usr/bin/etcd -dry-run' "obstacle: etcd has written to $member"
  # The data that was taken over outlives the removal, and is protected.
  is_refused 'dpkg -P etcd-server oxetcd' "apt-get purge oxetcd"

  # Both have written since the first switch, so the operator has to choose. This time with the transitional package.
  succeeds "${ctl[*]} put new theirs; apt-get install ./oxetcd_*.deb ./etcd-server_*.deb"
  check_stopped "$member/oxetcd"
  succeeds "mv $member/oxetcd /root/first; systemctl start etcd"
  succeeds "apt-get purge etcd-server; apt-get purge '~c'; id etcd; systemctl restart etcd"
  is "$options" print_files /etc/default/etcd
  is theirs host_run h1 "${ctl[@]}" get --print-value-only new
  succeeds 'systemctl stop etcd'
  before=$(print_files /var/lib/etcd/default)
  # apt works without the hook.
  succeeds 'rm /etc/apt/oxetcd-refuse-purge; apt-get purge oxetcd; id etcd; test ! -e /etc/etcd'
  is "$before" print_files /var/lib/etcd/default
  is "$options" print_files /etc/default/etcd
}

# The keys of a host that 0.9.0 has switched are outside `member`, until the manual's step moves them in.
case_outer_keys() {
  boot_with_debian
  succeeds "$(guide_text from-etcd/install)"
  check_serves
  succeeds 'etcdctl put new ours; systemctl stop etcd'
  put_back_etcd_files /var/lib/etcd/default
  succeeds 'cd /var/lib/etcd/default; rm oxetcd defaults; mv member/oxetcd .; mv oxetcd/takeover.retired oxetcd/takeover
    systemctl start etcd; systemctl stop etcd; test ! -e member'

  guide h1 from-etcd/move-keys
  succeeds 'systemctl start etcd'
  check_serves
  is ours host_run h1 etcdctl get --print-value-only new

  succeeds 'systemctl stop etcd; rm -r /var/lib/etcd/default/member; systemctl start etcd'
  is "" host_run h1 etcdctl get new
}

# switch_and_return ETCD_FILES ETCDCTL...: restart etcd with a new configuration, switch, and go back.
switch_and_return() {
  local before listeners
  succeeds "systemctl daemon-reload; systemctl restart etcd; ${*:2} put old value"
  listeners=$(print_listeners h1)
  succeeds 'dpkg-deb -x oxetcd_*.deb new; new/usr/bin/etcd -dry-run; systemctl stop etcd; new/usr/bin/etcd -dry-run'
  has_said "data: ${1%%/member*}, 1 key"
  before=$(print_etcd_files "$1" /etc/default/etcd /etc/etcd/etcd.conf)
  succeeds 'apt-get install ./oxetcd_*.deb'
  check_serves "${@:2}"
  is "$listeners" print_listeners h1
  succeeds "systemctl reload etcd; systemctl restart etcd; ETCDCTL_DEFAULT_API=2 etcdctl -C unix:///run/etcd/client.sock set /a 1"
  is "$before" print_etcd_files "$1" /etc/default/etcd /etc/etcd/etcd.conf
  succeeds 'systemctl stop etcd'
  put_back_etcd_files "${1%%/member*}"
  succeeds 'apt-get install --purge etcd-server etcd-client'
  is value print_old_key "${@:2}"
}

# What Debian's unit can use, and ours hides or protects on other hosts. Stale data is in Debian's directory.
case_etcd_paths() {
  boot_with_debian
  mkdir -p "$(host_disk h1)"/{home/admin,etc/etcd,etc/systemd/system/etcd.service.d}
  (cd "$(host_disk h1)/home/admin" && create_authority h1)
  succeeds 'etcdctl put old stale; groupadd keys; usermod -aG keys etcd; chgrp keys /home/admin/h1.key; chmod 640 /home/admin/h1.key
    install -d -o etcd -m 700 /data/etcd /srv/wal; echo "a file that etcd does not read" >/etc/etcd/etcd.conf'
  cat >>"$(host_disk h1)/etc/default/etcd" <<'END'
ETCD_DATA_DIR=/data/etcd
ETCD_WAL_DIR=/srv/wal/log
DAEMON_ARGS="--listen-client-urls https://127.0.0.1:12379 --advertise-client-urls https://127.0.0.1:12379"
END
  cat >"$(host_disk h1)/etc/systemd/system/etcd.service.d/override.conf" <<'END'
[Service]
Environment=ETCD_CERT_FILE=/home/admin/h1.crt ETCD_KEY_FILE=/home/admin/h1.key
ExecStartPre=/bin/touch /root/started
END
  switch_and_return "/data/etcd/member /srv/wal" etcdctl --endpoints https://127.0.0.1:12379 --cacert /home/admin/ca.crt

  # As root, with a YAML file at the path of our TOML file.
  printf '%s\n' 'name: yaml' 'data-dir: /usr/local/etcd' 'listen-client-urls: http://127.0.0.1:22379' \
    'advertise-client-urls: http://127.0.0.1:22379' >"$(host_disk h1)/etc/etcd/etcd.conf"
  printf '%s\n' '[Service]' User=root ExecStart= 'ExecStart=/usr/bin/etcd --config-file /etc/etcd/etcd.conf' \
    >"$(host_disk h1)/etc/systemd/system/etcd.service.d/override.conf"
  succeeds "sed -i '/^[A-Z]/d' /etc/default/etcd"
  switch_and_return /usr/local/etcd/member etcdctl --endpoints http://127.0.0.1:22379
}

# Without the transitional package, Debian's removal script stays on the host.
case_old_script() {
  local command options
  boot_with_debian
  options=$(print_files /etc/default/etcd)
  is_refused "apt-get install --purge ./oxetcd_*.deb" "refused to purge etcd-server"
  succeeds 'apt-get purge curl'
  check_serves

  for command in 'dpkg -P etcd-server' 'dpkg --purge etcd-server:amd64' 'apt-get purge etcd-server' \
    'apt autoremove --purge etcd-server' "apt-get purge '~c'"; do
    is_refused "$command" "refused to purge etcd-server"
  done
  succeeds 'dpkg --remove etcd-server'
  for command in 'dpkg -Pa' 'dpkg -aP' 'dpkg -ra' 'dpkg --remove --pending'; do
    is_refused "echo etcd-server purge | dpkg --set-selections; $command" "refused to purge etcd-server"
  done
  succeeds "$(print_advice 'an empty package'); apt-get purge '~c' etcd-server; id etcd"
  is "$options" print_files /etc/default/etcd
  is enabled host_run h1 systemctl is-enabled etcd
  succeeds 'systemctl restart etcd'
  check_serves

  # The state in which an earlier release left a host, its upgrade, and the way back from there.
  succeeds 'systemctl stop etcd'
  put_back_etcd_files /var/lib/etcd/default
  succeeds 'rm -r /var/lib/etcd/default/oxetcd /var/lib/etcd/default/member/oxetcd /etc/etcd/default-api /etc/systemd/system/etcd.service.d/00-*
    mv /var/lib/etcd/default /var/lib/etcd-before-oxetcd; systemctl daemon-reload; systemctl start etcd; etcdctl set /new ours
    dpkg -i oxetcd_*.deb; test ! -e /etc/etcd/default-api'
  within 20 is_active h1 etcd
  is ours host_run h1 etcdctl get /new
  succeeds 'apt-get remove oxetcd
    mv -T /var/lib/etcd-before-oxetcd /var/lib/etcd/default
    apt-get install -o Dpkg::Options::=--force-confold etcd-server etcd-client'
  is value print_old_key
  is_refused 'dpkg -P etcd-server' "apt-get purge oxetcd"
  succeeds 'apt-get purge oxetcd; systemctl restart etcd'
  is value print_old_key
}

# oxetcd with a store of its own, then etcd, then oxetcd again; and once more after etcd-server was purged.
case_reinstall() {
  local options
  boot_with_debian
  succeeds 'apt-get purge etcd-server; apt-get install ./oxetcd_*.deb; test -f /var/lib/etcd/member'
  succeeds 'apt-get install etcd-server etcd-client'
  within 30 host_run h1 etcdctl put old value
  succeeds 'apt-get install ./oxetcd_*.deb ./etcd-server_*.deb'
  check_stopped "/var/lib/etcd/default holds data of etcd that is newer"
  # Where a restore of 0.9.0 with etcd's flags has put the store.
  succeeds 'apt-get remove oxetcd; install -d -m 700 -o etcd -g etcd /var/lib/etcd/oxetcd
    find /var/lib/etcd -mindepth 1 -maxdepth 1 ! -name default ! -name oxetcd -exec mv -t /var/lib/etcd/oxetcd {} +
    apt-get install ./oxetcd_*.deb ./etcd-server_*.deb'
  check_stopped "newer than that of oxetcd in /var/lib/etcd/oxetcd"
  succeeds 'echo ETCD_DATA_DIR=/var/lib/etcd/default >>/etc/default/etcd; systemctl start etcd'
  check_serves env ETCDCTL_DEFAULT_API=3 etcdctl

  options=$(print_files /etc/default/etcd)
  succeeds 'apt-get remove oxetcd; apt-get purge etcd-server; test ! -e /etc/default/etcd; apt-get install ./oxetcd_*.deb'
  is "$options" print_files /etc/default/etcd
  check_serves env ETCDCTL_DEFAULT_API=3 etcdctl
  succeeds 'systemctl show -P Environment etcd | grep ETCD_NAME=h1; test ! -e /etc/default/etcd.after-oxetcd'
  succeeds 'apt-get remove oxetcd; rm /etc/default/etcd; apt-get purge oxetcd'
  is "$options" print_files /etc/default/etcd
}

# Upstream's programs run as root, from a unit of the operator.
case_upstream() {
  local before change process files='/var/lib/etcd /etc/etcd/etcd.yml /etc/etcd/etcd.conf /etc/default/etcd /etc/systemd/system/etcd.service'
  local install='apt-get install ./oxetcd_*.deb'
  boot_with_debian
  succeeds 'cp /usr/bin/etcd /usr/bin/etcdctl /usr/local/bin; dpkg -P etcd-server etcd-client
    mkdir -m 700 /var/lib/etcd /etc/etcd; echo "data-dir: /var/lib/etcd" >/etc/etcd/etcd.yml
    echo ETCD_DEBUG=false | tee /etc/default/etcd >/etc/etcd/etcd.conf
    printf "%s\n" [Service] Type=notify "ExecStart=/usr/local/bin/etcd --config-file /etc/etcd/etcd.yml" \
      [Install] WantedBy=multi-user.target >/etc/systemd/system/etcd.service
    systemctl enable --now etcd; /usr/local/bin/etcdctl put old value'
  process=$(print_property h1 etcd MainPID)
  before=$(print_files "$files")

  succeeds 'echo theirs >/usr/bin/etcdctl; dpkg-deb -x oxetcd_*.deb new; new/usr/bin/etcd -dry-run'
  has_said "/usr/bin/etcdctl belongs to no package"
  has_said "which runs /usr/local/bin/etcd"
  is_refused "$install" "would overwrite /usr/bin/etcdctl"
  is_refused 'rpm -i --nodeps ./*.rpm' "would overwrite /usr/bin/etcdctl"
  succeeds 'grep -x theirs /usr/bin/etcdctl; rm /usr/bin/etcdctl'
  succeeds 'rpm -i --nodeps ./*.rpm; rpm -U --nodeps --replacepkgs ./*.rpm; rpm -e oxetcd'
  has_said "/etc/systemd/system/etcd.service overrides"
  is "$before" print_files "$files"
  succeeds "$install; $install --reinstall; test ! -e /etc/etcd/default-api; apt-get purge oxetcd"
  has_said "/etc/systemd/system/etcd.service overrides"
  is "$process" print_property h1 etcd MainPID
  is enabled host_run h1 systemctl is-enabled etcd
  is "$before" print_files "$files"
  is 700 host_run h1 stat -c %a /etc/etcd

  # Our unit, beside files that its user cannot read.
  succeeds "$install; systemctl disable --now etcd; mv /etc/systemd/system/etcd.service .; chmod 755 /etc/etcd; systemctl daemon-reload"
  before=$(print_files /var/lib/etcd)
  is_refused 'systemctl start etcd' etcd.service
  check_stopped "/var/lib/etcd holds the data of etcd"
  is "$before" print_files /var/lib/etcd

  # An etcd under another name, with only its log in our directory.
  succeeds 'mv /var/lib/etcd /var/lib/kept; mkdir -m 700 /var/lib/etcd
    printf "%s\n" [Service] Type=notify "ExecStart=/usr/local/bin/etcd --data-dir /srv/etcd --wal-dir /var/lib/etcd/wal" \
      >/etc/systemd/system/etcd3.service
    systemctl start etcd3; systemctl stop etcd3; ls /var/lib/etcd/wal/*-*.wal'
  for change in : 'touch ignore-etcd' 'mv wal log' 'rm ignore-etcd'; do
    succeeds "cd /var/lib/etcd; $change"
    before=$(print_files /var/lib/etcd)
    succeeds 'USER=etcd /usr/libexec/oxetcd/other-etcd prepare'
    is "$before" print_files /var/lib/etcd
  done
  is_refused 'systemctl restart etcd' etcd.service
  check_stopped "/srv/etcd holds the data of etcd"
  succeeds 'rm -r /var/lib/etcd/log; touch /var/lib/etcd/ignore-etcd; systemctl start etcd; systemctl stop etcd
    rm -r /etc/systemd/system/etcd3.service /srv/etcd /var/lib/etcd; mv /var/lib/kept /var/lib/etcd'

  # The switch of the operator's unit.
  succeeds 'mv etcd.service /etc/systemd/system; systemctl daemon-reload; systemctl start etcd'
  succeeds "$(print_block docs/migrate/from-etcd.md "What the packages do" 3)"
  check_serves /usr/bin/etcdctl
  succeeds 'systemctl start etcd-backup; ls /var/lib/etcd-backup/*.snap; /usr/bin/etcdctl doctor'
}

# A new host with a role's own unit, which runs as root in a directory of the user etcd.
case_own_unit() {
  local endpoint=ETCDCTL_ENDPOINTS=http://127.0.0.1:2379
  boot_new h1
  install h1
  succeeds 'systemctl stop etcd; rm -f /etc/credstore/etcd.peer-secret
    install -d -o etcd -m 700 /data/etcd; test ! -e /etc/etcd/default-api
    printf "%s\n" [Service] Type=notify User=root "ExecStart=/usr/bin/etcd --name h1 --data-dir /data/etcd \\" \
      "--listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379" >/etc/systemd/system/etcd.service
    systemctl daemon-reload; systemctl start etcd; etcdctl put old value; etcdctl member list -w json'
  is root host_run h1 stat -c %U /data/etcd/member/oxetcd/key
  succeeds "export $endpoint; etcdctl user add root --new-user-password=secret 2>/dev/null || true; etcdctl auth enable"
  is_refused "$endpoint etcdctl get old" "user name is empty"

  guide h1 from-etcd/hook
  guide h1 from-etcd/hook-run >/dev/null
  within 30 host_run h1 'journalctl -u etcd-hook@greet -o cat | grep -x hello'
  succeeds 'systemctl start etcd-backup; ls /var/lib/etcd-backup/*.snap; etcdctl doctor'

  # The operator's choice stays.
  succeeds 'echo 2 >/etc/etcd/default-api; systemctl restart etcd; grep -x 2 /etc/etcd/default-api'
}

# The system extension over Debian's etcd, and back. Then the .rpm on a host as Fedora's etcd leaves it: its options are in /etc/etcd/etcd.conf.
case_rpm_switch() {
  local before
  boot_with_debian
  mkdir -p "$(host_disk h1)/var/lib/extensions"
  unsquashfs -quiet -no-progress -dest "$(host_disk h1)/var/lib/extensions/oxetcd" "${SYSTEM_DEB%/*}/oxetcd.raw"
  succeeds "$(print_block docs/start/install.md "System extension" 1)"
  succeeds "$(print_block docs/migrate/from-etcd.md "What the packages do" 1)"
  check_serves
  succeeds 'rm /etc/etcd/default-api; /usr/libexec/oxetcd/other-etcd merge; test ! -e /etc/etcd/default-api; systemctl stop etcd'
  put_back_etcd_files /var/lib/etcd/default
  succeeds "$(print_block docs/migrate/from-etcd.md "What the packages do" 2)"
  is value print_old_key
  succeeds 'etcd --version | grep "^Go Version"; systemctl is-enabled etcd; rm -r /var/lib/etcd/default/oxetcd /var/lib/etcd/default/member/oxetcd /etc/etcd
    mkdir fedora; cp /usr/bin/etcd /usr/bin/etcdctl fedora
    printf "%s\n" [Service] Type=notify User=etcd EnvironmentFile=-/etc/etcd/etcd.conf "ExecStart=/bin/bash -c /usr/bin/etcd" \
      [Install] WantedBy=multi-user.target >fedora/unit'

  succeeds 'systemctl stop etcd; mv /var/lib/etcd /var/lib/kept; rm /var/lib/dpkg/info/etcd-server.postrm; dpkg -P etcd-server etcd-client
    mv /var/lib/kept /var/lib/etcd; mv /var/lib/etcd/default /var/lib/etcd/default.etcd; mkdir /etc/etcd
    printf "%s\n" ETCD_NAME=h1 "ETCD_DATA_DIR=\"/var/lib/etcd/default.etcd\"" "ETCD_LISTEN_CLIENT_URLS=\"http://localhost:2379\"" \
      "ETCD_ADVERTISE_CLIENT_URLS=\"http://localhost:2379\"" >/etc/etcd/etcd.conf'
  before=$(print_etcd_files /var/lib/etcd/default.etcd/member /etc/etcd/etcd.conf)
  succeeds 'rpm -i --nodeps ./*.rpm; systemctl enable --now etcd'
  has_said "wrote /etc/etcd/default-api"
  check_serves
  succeeds 'rpm -e oxetcd; test -f /var/lib/etcd/default.etcd/oxetcd/member; test ! -e /etc/systemd/system/etcd.service.d'
  is "$before" print_etcd_files /var/lib/etcd/default.etcd/member /etc/etcd/etcd.conf
  put_back_etcd_files /var/lib/etcd/default.etcd
  succeeds 'cp fedora/etcd* /usr/bin; cp fedora/unit /lib/systemd/system/etcd.service; systemctl daemon-reload
    systemctl is-enabled etcd; systemctl start etcd; dpkg-deb -x oxetcd_*.deb new; new/usr/bin/etcd -dry-run'
  has_said "data: /var/lib/etcd/default.etcd, 1 key"
  is value print_old_key
}

# etcd 3.3 keeps running when the package is refused, and the manual's steps move both its keyspaces.
case_old_etcd() { # optional
  local before
  HOSTS_BASE=$(hosts_etcd33_base) host_make h1
  rm "$(host_disk h1)/etc/credstore/etcd.peer-secret"
  cp "$SYSTEM_DEB" "$(host_disk h1)/root"
  host_boot h1
  within 30 host_run h1 ETCDCTL_API=3 etcdctl put old value
  succeeds 'etcdctl set /of-v2 tree'

  before=$(print_property h1 etcd InvocationID)
  is_refused 'DEBIAN_FRONTEND=noninteractive apt-get install -y ./oxetcd_*.deb' 'From etcd 3.3'
  is_refused 'dpkg -i oxetcd_*.deb' 'breaks etcd-server'
  is_active h1 etcd
  is "$before" print_property h1 etcd InvocationID
  is "" host_run h1 'dpkg --audit; find /etc/dpkg/dpkg.cfg.d -name "oxetcd*"'

  guide h1 from-etcd/old-save >/dev/null
  guide h1 from-etcd/old-switch >/dev/null
  check_serves
  guide h1 from-etcd/old-import >/dev/null
  is tree host_run h1 ETCDCTL_API=2 etcdctl --endpoints 127.0.0.1:2379 get /of-v2
}
