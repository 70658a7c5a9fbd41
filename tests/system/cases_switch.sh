# Cases of tests/system/run: the package on a host that has another etcd. No step may lose or change its data or ours.
#
# shellcheck shell=bash

# boot_with_debian HOST [PACKAGE...]: boot a host with Debian's etcd, a key in it, and our packages in /root/target/package.
# Since it has no network, apt gets Debian's packages from a folder.
boot_with_debian() {
  local disk
  host_make "$1"
  disk=$(host_disk "$1")
  install_debian "$1" etcd-server etcd-client "${@:2}"
  mkdir -p "$disk/srv/debian" "$disk/root/target/package"
  cp "${SYSTEM_DEB%/*}"/{etcd-server_*.deb,oxetcd-*.rpm} "$SYSTEM_DEB" "$disk/root/target/package"
  chroot "$disk" sh -ec 'cd /srv/debian && apt-get -qq download etcd-server etcd-client
    apt-cache show --no-all-versions etcd-server etcd-client | sed "s,^Filename: .*/,Filename: ./," >Packages
    echo "deb [trusted=yes] file:/srv/debian ./" >/etc/apt/sources.list && apt-get -qq update' 2>/dev/null
  echo 'APT::Get::Assume-Yes "true";' >"$disk/etc/apt/apt.conf.d/yes"
  echo 'ETCD_ADVERTISE_CLIENT_URLS=http://127.0.0.1:2379' >>"$disk/etc/default/etcd"
  host_boot "$1"
  within 30 host_run "$1" etcdctl put old value
}

# succeeds COMMANDS: run commands in /root of h1, and keep their output for has_said.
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
# print_steps WAY: print the commands that the package gives for the way `on` or `back`.
print_steps() {
  host_run h1 /usr/libexec/oxetcd/other-etcd steps | awk -v way="$1" '!/^ / { inside = $0 ~ "^To go " way; next } inside'
}
# print_files PATH...: print the names, owners, modes and checksums of files.
print_files() { host_run h1 "{ find $* -printf '%p %U %G %m\n' && find $* -type f -exec sha256sum {} +; } | sort"; }
print_old_key() { host_run h1 "${@:-etcdctl}" get --print-value-only old; }

# check_stopped FOLDER: check that oxetcd has refused to start because of etcd's data, and that nothing listens.
check_stopped() {
  within 20 has_state h1 etcd failed
  is 65 print_property h1 etcd ExecMainStatus
  is_refused 'systemctl status --full etcd' "$1 holds the data of etcd"
  is "" print_listeners h1
}

# Both packages replace Debian's: the purge, a reboot, the way back, a second installation, the way on, and back again.
case_debian() {
  local before options
  boot_with_debian h1
  succeeds 'etcdctl user add root:secret; etcdctl auth enable'
  options=$(print_files /etc/default/etcd)
  succeeds "$(print_block docs/install.md "Replacing etcd" 1)"
  has_said "To go back"
  check_stopped /var/lib/etcd/default
  before=$(print_files /var/lib/etcd)
  succeeds "apt-get purge etcd-server; apt-get purge '~c'; apt autoremove --purge; id etcd"
  host_reboot h1
  check_stopped /var/lib/etcd/default
  is "$before" print_files /var/lib/etcd
  is "$options" print_files /etc/default/etcd
  succeeds "$(print_steps back)"
  is value print_old_key etcdctl --user root:secret

  succeeds "$(print_block docs/install.md "Replacing etcd" 1)"
  check_stopped /var/lib/etcd/default
  before=$(print_files /var/lib/etcd/default)
  is_refused "$(print_steps on)" "append -u root"
  succeeds "$(print_steps on | sed '/export-etcd/s/$/ -u root:secret/')"
  succeeds 'etcdctl set /new ours; dpkg -P etcd-server'
  host_reboot h1
  within 20 is_active h1 etcd
  is value print_old_key etcdctl v3
  is "$before" print_files /var/lib/etcd/default
  succeeds '/usr/libexec/oxetcd/other-etcd steps'
  has_said "oxetcd has its own data"
  is "  /usr/libexec/oxetcd/export-etcd /var/lib/etcd/default /root/etcd-keys.json
  /usr/bin/etcdctl import /root/etcd-keys.json" print_steps on

  succeeds "$(print_block docs/install.md "Replacing etcd" 2)"
  is "$options" print_files /etc/default/etcd
  is value print_old_key etcdctl --user root:secret
  # Our data outlives the removal, and is protected until it is purged.
  is_refused 'dpkg -P etcd-server' "apt-get purge oxetcd"
  succeeds "$(print_block docs/install.md "Replacing etcd" 1)"
  has_said "oxetcd uses its own data"
  within 20 is_active h1 etcd
  is ours host_run h1 etcdctl get /new
  before=$(print_files /var/lib/etcd/default)
  succeeds "rm /root/etcd-keys.json; $(print_steps on | sed '/export-etcd/s/$/ -u root:secret/')"
  is ours host_run h1 etcdctl get /new
  # apt works without the hook.
  succeeds 'rm /etc/apt/oxetcd-refuse-purge; apt-get purge oxetcd'
  is default host_run h1 ls /var/lib/etcd
  is "$before" print_files /var/lib/etcd/default
  is "$options" print_files /etc/default/etcd
}

# Without the transitional package, Debian's removal script stays on the host.
case_old_script() {
  local before command install='apt-get install -o Dpkg::Options::=--force-confold ./target/package/oxetcd_*.deb'
  boot_with_debian h1
  succeeds 'systemctl stop etcd'
  before=$(print_files /var/lib/etcd)
  is_refused "$install --purge" "refused to purge etcd-server"
  succeeds 'apt-get purge curl'
  check_stopped /var/lib/etcd/default
  is "$before" print_files /var/lib/etcd

  # The state in which an earlier release left a host, and its upgrade.
  succeeds "mv /var/lib/etcd/default /var/lib/etcd-before-oxetcd; cp /etc/default/etcd options; : >/etc/default/etcd
    systemctl start etcd; etcdctl set /new ours; $install --reinstall"
  for command in 'dpkg -P etcd-server' 'dpkg --purge etcd-server:amd64' 'apt-get purge etcd-server' \
    'apt autoremove --purge etcd-server' "apt-get purge '~c'"; do
    is_refused "$command" "refused to purge etcd-server"
  done
  succeeds 'dpkg --remove etcd-server'
  for command in 'dpkg -Pa' 'dpkg -aP' 'dpkg -ra' 'dpkg --remove --pending'; do
    is_refused "echo etcd-server purge | dpkg --set-selections; $command" "refused to purge etcd-server"
  done
  succeeds "$(print_advice 'an empty package'); apt-get purge '~c' etcd-server; id etcd; test -f /etc/default/etcd"
  is enabled host_run h1 systemctl is-enabled etcd
  succeeds 'systemctl restart etcd'
  is ours host_run h1 etcdctl get /new

  succeeds "cp options /etc/default/etcd; $(print_block docs/install.md "Replacing etcd" 3)"
  is value print_old_key
  succeeds 'apt-get purge oxetcd; systemctl restart etcd'
  is value print_old_key
}

# Upstream's programs run as root, from a unit of the operator.
case_upstream() {
  local before change process files='/var/lib/etcd /etc/etcd/etcd.yml /etc/etcd/etcd.conf /etc/default/etcd /etc/systemd/system/etcd.service'
  local install='apt-get install -o Dpkg::Options::=--force-confold ./target/package/oxetcd_*.deb'
  boot_with_debian h1 rpm
  succeeds 'cp /usr/bin/etcd /usr/bin/etcdctl /usr/local/bin; apt-get purge etcd-server etcd-client
    mkdir -m 700 /var/lib/etcd /etc/etcd; echo "data-dir: /var/lib/etcd" >/etc/etcd/etcd.yml
    echo ETCD_DEBUG=false | tee /etc/default/etcd >/etc/etcd/etcd.conf
    printf "%s\n" [Service] Type=notify "ExecStart=/usr/local/bin/etcd --config-file /etc/etcd/etcd.yml" \
      [Install] WantedBy=multi-user.target >/etc/systemd/system/etcd.service
    systemctl enable --now etcd; /usr/local/bin/etcdctl put old value'
  process=$(print_property h1 etcd MainPID)
  before=$(print_files "$files")

  succeeds 'echo theirs >/usr/bin/etcdctl'
  is_refused "$install" "would overwrite /usr/bin/etcdctl"
  is_refused 'rpm -i --nodeps target/package/*.rpm' "would overwrite /usr/bin/etcdctl"
  succeeds 'grep -x theirs /usr/bin/etcdctl; rm /usr/bin/etcdctl'
  succeeds 'rpm -i --nodeps target/package/*.rpm; rpm -U --nodeps --replacepkgs target/package/*.rpm; rpm -e oxetcd'
  has_said "/etc/systemd/system/etcd.service overrides"
  is "$before" print_files "$files"
  succeeds "$install; $install --reinstall; apt-get purge oxetcd"
  has_said "/etc/systemd/system/etcd.service overrides"
  is "$process" print_property h1 etcd MainPID
  is enabled host_run h1 systemctl is-enabled etcd
  is "$before" print_files "$files"
  is 700 host_run h1 stat -c %a /etc/etcd

  # Our unit, beside files that its user cannot read.
  succeeds "$install"
  is_refused '/usr/libexec/oxetcd/export-etcd /var/lib/etcd keys.json' "an etcd is running"
  succeeds 'systemctl disable --now etcd; mv /etc/systemd/system/etcd.service .; chmod 755 /etc/etcd; systemctl enable etcd'
  before=$(print_files /var/lib/etcd)
  host_reboot h1
  check_stopped /var/lib/etcd
  is "$before" print_files /var/lib/etcd

  # An etcd under another name, with only its log in our directory.
  succeeds 'mv /var/lib/etcd /var/lib/kept; mkdir -m 700 /var/lib/etcd
    printf "%s\n" [Service] Type=notify "ExecStart=/usr/local/bin/etcd --data-dir /srv/etcd --wal-dir /var/lib/etcd/wal" \
      >/etc/systemd/system/etcd3.service
    systemctl start etcd3; systemctl stop etcd3; ls /var/lib/etcd/wal/*-*.wal'
  for change in : 'touch ignore-etcd' 'rm ignore-etcd; mv wal log'; do
    succeeds "cd /var/lib/etcd; $change"
    before=$(print_files /var/lib/etcd)
    succeeds 'USER=etcd /usr/libexec/oxetcd/other-etcd prepare'
    is "$before" print_files /var/lib/etcd
  done
  is_refused 'systemctl restart etcd' etcd.service
  check_stopped /srv/etcd
  succeeds 'rm -r /etc/systemd/system/etcd3.service /srv/etcd /var/lib/etcd; mv /var/lib/kept /var/lib/etcd'

  # On and back, with a directory that does not belong to root.
  succeeds 'systemctl disable etcd; mv etcd.service /etc/systemd/system; systemctl enable --now etcd; chown daemon: /var/lib/etcd'
  succeeds "$(print_steps on)"
  is value print_old_key etcdctl v3
  succeeds '/usr/libexec/oxetcd/other-etcd steps'
  has_said "are in /var/lib/etcd-of-etcd"
  succeeds "$(print_block docs/install.md "Replacing etcd" 4)
    mv /etc/systemd/system/etcd.service.before-oxetcd /etc/systemd/system/etcd.service
    systemctl daemon-reload; systemctl start etcd; test -f /var/lib/etcd-of-oxetcd/member"
  is daemon:daemon host_run h1 stat -c %U:%G /var/lib/etcd
  is value print_old_key /usr/local/bin/etcdctl
}
