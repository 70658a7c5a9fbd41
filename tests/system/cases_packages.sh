# Cases of tests/system/run: first boots, upgrades, removal, and the system extension.
#
# shellcheck shell=bash

# print_listeners HOST: print the TCP addresses that a host listens on, except that of sshd.
print_listeners() { host_run "$1" ss -Hltn | awk '$4 !~ /:22$/ { print $4 }' | sort | xargs; }
print_property() { host_run "$1" systemctl show -P "$3" "$2"; }
# shellcheck disable=SC2016 # a field of dpkg-query
print_version() { host_run "$1" dpkg-query -W -f '${Version}' oxetcd; }
has_state() { [ "$(print_property "$1" "$2" ActiveState)" = "$3" ]; }
has_restarted() { [ "$(print_property "$1" "$2" InvocationID)" != "$3" ]; }

# print_hook_config OPTIONS: print a cloud-config with these options of etcd and a hook that creates /run/seen.
print_hook_config() {
  cat <<END
#cloud-config
coreos:
  etcd: {$1}
  exec-watch: [{name: seen, key: /seen, command: touch /run/seen}]
END
}

# check_hook_runs HOST: check that the hook of print_hook_config runs.
check_hook_runs() {
  within 30 is_active "$1" etcd-hooks
  host_run "$1" 'rm -f /run/seen && etcdctl set /seen yes' >/dev/null
  within 20 host_run "$1" test -e /run/seen
}

# The first boot of an image applies presets. Later the package is removed, installed again and purged.
case_first_boot() {
  install_on_disk h1
  echo uninitialized >"$(host_disk h1)/etc/machine-id"
  print_hook_config 'name: first' | user_data h1
  # No preset names this unit, so it shows that presets were applied.
  printf '[Service]\nExecStart=true\n[Install]\nWantedBy=multi-user.target\n' >"$(host_disk h1)/etc/systemd/system/probe.service"
  host_boot h1
  is enabled host_run h1 systemctl is-enabled probe
  within 20 is_active h1 etcd
  is "127.0.0.1:2379 127.0.0.1:4001 127.0.0.1:7001" print_listeners h1
  is "etcd-cloudinit.service etcd.service etcd-backup.timer" \
    host_run h1 "systemctl list-unit-files --no-legend --state=enabled 'etcd*' | cut -d' ' -f1 | xargs"
  is "etcd-server (<< 3.4~)" dpkg-deb -f "$SYSTEM_DEB" Breaks
  is "" dpkg-deb -f "$SYSTEM_DEB" Provides

  host_run h1 'dpkg -r oxetcd' >/dev/null
  has_state h1 etcd-hooks inactive
  host_run h1 'mount --bind /var/lib/etcd /var/lib/etcd && dpkg -i /root/oxetcd.deb' >/dev/null
  within 20 is_active h1 etcd-backup.timer
  check_hook_runs h1

  host_run h1 'touch /etc/etcd/hooks.d/mine.yaml && dpkg -P oxetcd' >/dev/null 2>&1
  is "" host_run h1 ls -A /var/lib/etcd
  is mine.yaml host_run h1 ls /etc/etcd/hooks.d
  is etcd.peer-secret host_run h1 ls /etc/credstore
}

# A new installation backs up a member, and no other host. A reinstallation keeps the operator's choice.
case_backups() {
  local count='ls /var/lib/etcd-backup | wc -l' advice='etcdctl doctor | grep -c "^warning *backups" || true'
  boot_new h1
  install h1
  within 20 is_active h1 etcd
  is_active h1 etcd-backup.timer
  is enabled host_run h1 systemctl is-enabled etcd-backup.timer
  is 0 host_run h1 "$advice"
  is 1 host_run h1 "systemctl start etcd-backup; $count"

  host_run h1 'systemctl disable --now --quiet etcd-backup.timer; rm /var/lib/systemd/timers/stamp-etcd-backup.timer'
  host_run h1 dpkg -i /root/oxetcd.deb >/dev/null
  is disabled host_run h1 'systemctl is-enabled etcd-backup.timer || true'
  within 20 is_active h1 etcd
  is 1 host_run h1 "$advice"
  host_run h1 systemctl enable --now --quiet etcd-backup.timer
  is 0 host_run h1 "$advice"

  # A member that is down fails its backup. One that is no longer in use is skipped, which is no failure.
  print_failure 1 host_run h1 'systemctl stop etcd; systemctl start etcd-backup' >/dev/null
  host_run h1 'systemctl start etcd etcd-backup; systemctl disable --now --quiet etcd; systemctl start etcd-backup'
  is 2 host_run h1 "$count"
  is 'success 26' host_run h1 cat /var/lib/etcd-backup/.last-result

  # The same holds with a worker's data directory.
  host_run h1 'find /var/lib/etcd -mindepth 1 -delete; touch /var/lib/etcd/members; systemctl enable --quiet etcd; systemctl start etcd-backup'
  is 2 host_run h1 "$count"
  is "" host_run h1 systemctl list-units --plain --no-legend --failed 'etcd-backup*'
}

# repack_with_conffiles VERSION FILE: write a package of that version in which the options are conffiles, as in 0.1.0.
repack_with_conffiles() {
  dpkg-deb -R "$SYSTEM_DEB" "$2.files"
  sed -i "s/^Version: .*/Version: $1/" "$2.files/DEBIAN/control"
  command install -D -m 644 packaging/etc/default.etcd "$2.files/etc/default/etcd"
  command install -D -m 644 packaging/etc/etcd.conf "$2.files/etc/etcd/etcd.conf"
  printf '%s\n' /etc/default/etcd /etc/etcd/etcd.conf >>"$2.files/DEBIAN/conffiles"
  dpkg-deb -Znone -b "$2.files" "$2" >/dev/null
}

# The packages are ordered after the previous release, and apt upgrades it.
case_upgrade() {
  local work=$HOSTS_STATE/h1 version previous before old=${SYSTEM_PREVIOUS_DEB-}
  version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
  is "$version-1" sed -n '1s/^oxetcd (\(.*\)).*/\1/p' packaging/debian/changelog
  is "$version-1" dpkg-deb -f "$SYSTEM_DEB" Version
  is "9:$version-1" dpkg-deb -f "${SYSTEM_DEB%/*}"/etcd-server_*.deb Version
  is "$version-1" rpm -qp --queryformat '%{EVR}' "${SYSTEM_DEB%/*}"/oxetcd-*.rpm
  previous=$(sed -n '2,$s/^oxetcd (\(.*\)).*/\1/p' packaging/debian/changelog | sed -n 1p)
  dpkg --compare-versions "$version-1" gt "$previous" || fail "dpkg does not order $version-1 after $previous"
  is true rpm --eval "%{lua:print(rpm.ver('$version-1') > rpm.ver('$previous'))}"

  boot_new h1
  [ -n "$old" ] || { old=$work/old.deb && repack_with_conffiles "$previous" "$old"; }
  install h1 "$old"
  is "$previous" print_version h1
  within 20 is_active h1 etcd
  host_run h1 'etcdctl set /kept v2 && etcdctl v3 put kept v3 && echo ETCD_SNAPSHOT_COUNT=12345 >>/etc/default/etcd' >/dev/null
  host_run h1 systemctl disable --now --quiet etcd-backup.timer
  before=$(print_property h1 etcd InvocationID)

  mkdir "$work/repository"
  cp "$SYSTEM_DEB" "$work/repository/oxetcd.deb"
  index_package "$work/repository/oxetcd.deb"
  upgrade h1 "$work/repository"
  is "$version-1" print_version h1
  within 20 has_restarted h1 etcd "$before"
  within 20 is_active h1 etcd
  is v2 host_run h1 etcdctl get /kept
  is v3 host_run h1 etcdctl v3 get --print-value-only kept

  is disabled host_run h1 'systemctl is-enabled etcd-backup.timer || true'
  has_state h1 etcd-backup.timer inactive

  is "oxetcd/$version" host_run h1 curl -s -o /dev/null -w '%header{server}' http://127.0.0.1:4001/v2/keys/kept
  host_run h1 "curl -s http://127.0.0.1:4001/metrics | grep -xF 'oxetcd_build_info{version=\"$version\"} 1'"
  host_run h1 "etcdctl status | grep -wF $version"
  is 4 host_run h1 "for name in etcd etcdctl etcd-cloudinit etcd-discovery; do \$name --help; done | grep -cF '(oxetcd $version)'"
  is "etcdutl (oxetcd $version)" host_run h1 etcdutl --version
  is $'etcd version 0.4.6\netcd Version: 3.7.5' host_run h1 etcd --version

  says "$(guide h1 upgrade/versions)" "^h1 .* $version"

  # Back, and forward for good.
  command install -D "$old" "$(host_disk h1)/root/previous/oxetcd_old.deb"
  guide h1 upgrade/back >/dev/null
  is "$previous" print_version h1
  within 20 is_active h1 etcd
  is v2 host_run h1 etcdctl get /kept
  host_run h1 apt-get upgrade -y -q >/dev/null 2>&1
  is "$version-1" print_version h1
  within 20 is_active h1 etcd
  guide h1 upgrade/raise >/dev/null

  is ETCD_SNAPSHOT_COUNT=12345 host_run h1 tail -n 1 /etc/default/etcd
  host_run h1 'test -f /etc/etcd/etcd.conf && dpkg -P oxetcd && test ! -e /etc/default/etcd && test ! -e /etc/etcd' >/dev/null
}

# Debian's etcd replaces oxetcd, which is then purged.
case_debian_replaces() {
  install_on_disk h1
  install_debian h1 --download-only etcd-server etcd-client
  host_boot h1
  within 20 is_active h1 etcd
  host_run h1 'apt-get install -y -q --no-download --no-install-recommends etcd-server etcd-client' >/dev/null 2>&1
  within 30 host_run h1 etcdctl put kept value
  host_run h1 dpkg -P oxetcd >/dev/null 2>&1
  is default host_run h1 ls /var/lib/etcd
  is enabled host_run h1 systemctl is-enabled etcd
  host_run h1 systemctl restart etcd
  is value host_run h1 etcdctl get --print-value-only kept
}

# seed HOST: give the document on stdin to the cloud-init of a disk that is not booted.
seed() {
  local folder
  folder=$(host_disk "$1")/var/lib/cloud/seed/nocloud
  mkdir -p "$folder"
  echo "instance-id: $1" >"$folder/meta-data"
  cat >"$folder/user-data"
}

# A member and its hooks wait for a cluster that is down. Neither runcmd nor an upgrade waits for them.
case_cluster_down() {
  local before
  HOSTS_BASE=$(hosts_cloud_base)
  export HOSTS_BASE
  install_on_disk h1
  { print_hook_config 'peers: "127.0.0.1:7002", max-retry-attempts: 1000'; echo 'runcmd: [touch /run/ran]'; } | seed h1
  systemctl --root "$(host_disk h1)" enable --quiet etcd-hooks
  host_start h1
  within 90 host_run h1 test -e /run/ran
  is_active h1 multi-user.target
  has_state h1 etcd activating
  before=$(print_property h1 etcd InvocationID)
  host_run h1 timeout 60 dpkg -i /root/oxetcd.deb >/dev/null
  within 20 has_restarted h1 etcd "$before"

  # A hook that was running, and cannot become ready after its restart.
  host_run h1 'echo ETCD_PEERS= >>/etc/default/etcd && systemctl restart etcd'
  check_hook_runs h1
  host_run h1 'systemctl stop etcd && rm -r /var/lib/etcd-hooks/*'
  before=$(print_property h1 etcd-hooks InvocationID)
  host_run h1 timeout 60 dpkg -i /root/oxetcd.deb >/dev/null
  within 20 has_restarted h1 etcd-hooks "$before"
  has_state h1 etcd inactive
}

# The image is unpacked, since a container has no loop devices.
case_sysext() {
  local disk
  host_make h1
  disk=$(host_disk h1)
  mkdir -p "$disk/var/lib/extensions"
  unsquashfs -quiet -no-progress -dest "$disk/var/lib/extensions/oxetcd" "${SYSTEM_DEB%/*}/oxetcd.raw"
  print_hook_config 'name: merged' >"$disk/etc/credstore/etcd.cloud-config"
  host_boot h1
  host_run h1 "set -e; $(print_block docs/start/install.md "System extension" 1)" 2>/dev/null
  host_run h1 test ! -w /usr/bin
  cmp packaging/etc/needrestart.conf "$disk/etc/needrestart/conf.d/oxetcd.conf"
  check_hook_runs h1
  host_reboot h1
  within 30 is_active h1 etcd
  is merged host_run h1 curl -s http://127.0.0.1:7001/name
  is yes host_run h1 etcdctl get /seen
  check_hook_runs h1
}

# starts_with_drop_in FILE TEXT [MODE]: check that a member without data starts with a drop-in that moves its data.
starts_with_drop_in() {
  local file
  file=$(host_disk h1)/etc/systemd/system/$1
  printf '%b' "$2" | command install -D -m "${3:-644}" /dev/stdin "$file"
  host_run h1 'systemctl daemon-reload && systemctl stop etcd && rm -rf /var/lib/etcd/* &&
    echo "renamed$$" >/etc/hostname && hostname -F /etc/hostname &&
    systemctl start etcd && test -e /var/lib/etcd/moved/member' || fail "no start with $1: $2"
  rm "$file"
}

case_drop_ins() {
  local moved=ETCD_DATA_DIR=/var/lib/etcd/moved line
  install_on_disk h1
  host_boot h1
  host_run h1 "echo $moved | tee /etc/etcd/a.env >/root/a.env"
  starts_with_drop_in etcd2.service.d/alias.conf "[Service]\nEnvironment=$moved\n"
  starts_with_drop_in etcd.service.d/private.conf "[Service]\nEnvironment=$moved\n" 600
  starts_with_drop_in etcd.service.d/windows.conf "\xef\xbb\xbf[Service]\r\nEnvironment=$moved\r\n"
  for line in 'EnvironmentFile=/etc/etcd/*.env' EnvironmentFile=%E/etcd/a.env EnvironmentFile=-/root/a.env \
    "Environment=$moved ETCD_NAME=%H" "Environment=$moved \\\\" "ExecStart=\nExecStart=env $moved etcd"; do
    starts_with_drop_in etcd.service.d/a.conf "[Service]\n$line\n"
  done
}
