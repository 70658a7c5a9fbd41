# The system extension on hosts that Ignition has set up, for tests/system/run.
#
# shellcheck shell=bash

# unpack_debian PACKAGE: unpack a package of Debian once, without installing it, and print the folder.
unpack_debian() (
  folder=$HOSTS_CACHE/package-$1
  exec 9>"$folder.lock" && flock 9
  if [ ! -e "$folder/.done" ]; then
    mkdir -p "$folder" && cd "$folder" &&
      apt-get -qq -o APT::Sandbox::User=root download "$1" >&2 && dpkg -x ./*.deb . && touch .done || exit 1
  fi
  echo "$folder"
)

print_image() { compgen -G "${SYSTEM_DEB%/*}/oxetcd-*.raw"; }

# publish_image HOST: serve the released files on the bridge, from a folder beside the disk of that host.
publish_image() {
  local folder=$HOSTS_STATE/$1/published url=http://$HOSTS_NET.1:8000/
  mkdir "$folder"
  ln -s "$(realpath "$(print_image)")" "$(realpath "${SYSTEM_DEB%/*}/SHA256SUMS")" "$folder"
  sed "s,^Path=https://.*,Path=$url," "${SYSTEM_DEB%/*}/oxetcd.conf" >"$folder/oxetcd.conf"
  python3 -m http.server --bind "$HOSTS_NET.1" --directory "$folder" 8000 >/dev/null 2>&1 &
  within 30 curl -sf --noproxy '*' "${url}SHA256SUMS"
}

# make_like_flatcar HOST: create a disk that has never booted, with Flatcar's presets and its merge of extensions at boot.
make_like_flatcar() {
  local disk
  host_make "$1"
  disk=$(host_disk "$1")
  rm -r "$disk/etc/credstore"
  echo uninitialized >"$disk/etc/machine-id"
  printf '%s\n' 'enable systemd-sysext.service' 'disable *' >"$disk/usr/lib/systemd/system-preset/99-default.preset"
  mkdir -p "$disk/usr/lib/systemd/system/systemd-sysext.service.d"
  printf '[Service]\nExecStartPost=systemctl daemon-reload\n' >"$disk/usr/lib/systemd/system/systemd-sysext.service.d/reload.conf"
}

# run_ignition HOST VERSION SECRET: apply Butane's output for the example to a disk, with the real Ignition.
run_ignition() {
  local disk work=$HOSTS_STATE/$1 ignition architecture
  disk=$(host_disk "$1")
  ignition=$(unpack_debian ignition)/usr/lib/dracut/modules.d/30ignition/ignition
  architecture=$(print_image | sed -E 's/.*-(x86-64|arm64)\.raw$/\1/')
  sed "s,https://SERVER,http://$HOSTS_NET.1:8000,; s/VERSION-x86-64/$2-$architecture/" tests/data/flatcar/flatcar.ign >"$work/config.ign"

  # Ignition labels its files for SELinux, which these hosts do not have.
  printf '%s\n' SELINUX=disabled SELINUXTYPE=none | command install -D -m 644 /dev/stdin "$disk/etc/selinux/config"
  printf '#!/bin/sh\ncat >/dev/null\n' | command install -D /dev/stdin "$work/bin/setfiles"

  env -i PATH="$work/bin:$PATH" IGNITION_CONFIG_FILE="$work/config.ign" "$ignition" --platform file --stage files --root "$disk" \
    --config-cache "$work/config.ign" --state-file "$work/ignition.state" --log-to-stdout >"$work/ignition.log" 2>&1 ||
    { tail -n 1 "$work/ignition.log" >&2; fail "Ignition failed on $1"; }
  # Butane compresses this file, so it is filled in afterwards.
  sed -i "s/@SECRET@/$3/; s/10\.0\.0\./$HOSTS_NET.1/g" "$disk/etc/credstore/etcd.cloud-config"
}

# unpack_extension HOST FOLDER: unpack the image that the host's link names, since a container has no loop devices.
unpack_extension() {
  local disk link
  disk=$(host_disk "$1")
  link=$disk/etc/extensions/oxetcd.raw
  mkdir -p "$disk$2"
  unsquashfs -quiet -no-progress -force -dest "$disk$2" "$disk$(chroot "$disk" realpath /etc/extensions/oxetcd.raw)"
  rm "$link"
}

# print_ports HOST: print the ports that are open on every interface, and then the other listeners.
print_ports() { print_listeners "$1" | xargs -n 1 | sed -E 's/^(\*|0\.0\.0\.0)://' | sort -t : -k 2,2 -k 1,1 | xargs; }

print_enabled() { host_run "$1" "systemctl list-unit-files --no-legend --state=enabled 'etcd*' | cut -d' ' -f1 | xargs"; }

# h1 has etcd's etcdctl, as Flatcar does. h3 has the extension's files before systemd starts, as after a merge in the initrd.
case_flatcar() {
  local host version secret
  sha256sum --quiet --check tests/data/flatcar/SHA256SUMS || fail "see tests/data/flatcar/README.md"
  version=$(dpkg-deb -f "$SYSTEM_DEB" Version | sed 's/-1$//')
  secret=$(openssl rand -hex 32)
  for host in h1 h2 h3; do make_like_flatcar "$host"; done
  cp "$(unpack_debian etcd-client)/usr/bin/etcdctl" "$(host_disk h1)/usr/bin"
  ip -n "$HOSTS_BRIDGE-h1" address add 203.0.113.1/24 dev eth0

  publish_image h1
  (cd "$HOSTS_STATE/h1/published" && grep '\.raw$' SHA256SUMS | sha256sum --quiet --check)
  for host in h1 h2 h3; do run_ignition "$host" "$version" "$secret"; done
  unpack_extension h1 /var/lib/extensions/oxetcd
  unpack_extension h2 /var/lib/extensions/oxetcd
  unpack_extension h3 /
  # An announcer is wanted by a service, and its preset names an instance. The second service does not run.
  printf '[Service]\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n' |
    tee "$(host_disk h2)"/etc/systemd/system/{web,idle}.service >/dev/null
  printf '%s\n' 'enable web.service' 'enable etcd-announce@.service web idle' >"$(host_disk h2)/etc/systemd/system-preset/30-web.preset"
  echo ETCD_ANNOUNCE_VALUE=up | command install -D -m 644 /dev/stdin "$(host_disk h2)/etc/etcd/announce.d/web.conf"
  for host in h1 h2 h3; do host_start "$host"; done

  for host in h1 h2 h3; do
    within 120 has_voters "$host" 3
    is "4001 7001 127.0.0.1:2379" print_ports "$host"
    is_active "$host" etcd-reboot.path
    is_active "$host" etcd-backup.timer
    is "" host_run "$host" journalctl --quiet -o cat -p warning -t systemd-tmpfiles -t systemd-sysusers
    is "" host_run "$host" journalctl --quiet -o cat -p warning -u etcd-sysext
  done
  # h1 listens at its public address too, where managed TLS keeps strangers out.
  within 60 host_run h1 etcdctl doctor
  is "" print_exposure h1
  is "etcd-reboot.path etcd.service etcd-backup.timer" print_enabled h2
  within 60 host_run h2 etcdctl get /services/web/h2
  has_state h2 idle inactive

  guide h1 install/flatcar-status >/dev/null
  guide h1 install/flatcar-keys >/dev/null
  within 10 host_run h2 'etcdctl get /message | grep -x hello'
  host_run h1 test -f "$(host_run h1 etcd --help 2>&1 | grep -o '/usr/share/doc/[^ ]*')"
}

# Later boots keep the operator's changes, and so does an upgrade from a release that wrote no marker.
scenario_flatcar_later_changes() {
  local defaults='/etc/etcd/default-api /etc/systemd/system/etcd.service.d/10-v3-addr.conf' step
  host_run h1 "systemctl disable --now --quiet etcd-reboot.path etcd-backup.timer && rm $defaults"

  for step in true 'rm /etc/etcd/.extension-installed'; do
    host_run h1 "$step && systemctl restart etcd-sysext"
    is etcd.service print_enabled h1
    is "" host_run h1 "ls $defaults 2>/dev/null || true"
  done
}

# Debian 12 has no systemd-sysupdate.
scenario_flatcar_sysupdate() { # optional
  local disk image
  HOSTS_BASE=$(HOSTS_SUITE=trixie hosts_derive sysupdate-1 true systemd-container) make_like_flatcar h4
  disk=$(host_disk h4)
  image=$(basename "$(print_image)")
  publish_image h4
  ln -s "$image" "$HOSTS_STATE/h4/published/oxetcd-0.0.1-${image#oxetcd-*-}"
  run_ignition h4 0.0.1 "$(openssl rand -hex 32)"
  sed -i '/peers:\|cluster-size:/d' "$disk/etc/credstore/etcd.cloud-config"
  unpack_extension h4 /var/lib/extensions/oxetcd
  host_boot h4
  within 60 has_voters h4 1

  guide h4 upgrade/fetch >/dev/null
  is "/opt/extensions/oxetcd/$image" host_run h4 realpath /etc/extensions/oxetcd.raw
  cmp "$(print_image)" "$disk/opt/extensions/oxetcd/$image"
  rm "$disk/etc/extensions/oxetcd.raw"
  guide h4 upgrade/switch >/dev/null
}
