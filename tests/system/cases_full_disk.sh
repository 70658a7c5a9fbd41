# A member whose root file system is full.
#
# shellcheck shell=bash

# move_to_ext4 HOST: replace the disk of a host that is not booted by a copy on ext4, which keeps some blocks for root.
move_to_ext4() {
  local disk image
  disk=$(host_disk "$1")
  image=$(mktemp -p /var/tmp)
  mkfs.ext4 -q -d "$disk" "$image" "$(($(du -sm "$disk" | cut -f1) * 5 / 4 + 300))M"
  umount "$disk"
  mount -o loop "$image" "$disk"
  rm "$image"
}

# fill_disk HOST: use up all blocks, as root.
fill_disk() {
  local ballast size
  ballast=$(host_disk "$1")/ballast
  touch "$ballast"
  sync -f "$ballast"
  for size in 32M 1M 32K 4K; do
    while fallocate --offset "$(stat -c %s "$ballast")" --length "$size" "$ballast" 2>/dev/null; do :; done
  done
  is 0 stat -f -c %a "$ballast"
}

# serves_on_full_disk KEY: check that h1 serves reads and the deletion of KEY.
serves_on_full_disk() {
  within 90 is_active h1 etcd
  is kept host_run h1 etcdctl get "$1"
  host_run h1 etcdctl rm "$1" >/dev/null
}

case_full_root() {
  local key
  install_on_disk h1
  user_data h1 <<'END'
#cloud-config
coreos:
  etcd: {name: h1, addr: "$private_ipv4:4001", peer-addr: "$private_ipv4:7001", tls: managed}
END
  move_to_ext4 h1
  host_boot h1
  within 90 is_active h1 etcd
  for key in restart kill reboot last; do host_run h1 etcdctl set "/$key" kept >/dev/null; done

  # Stop first, because that frees the blocks of the unit's private /tmp.
  host_run h1 systemctl stop etcd
  fill_disk h1
  host_run h1 systemctl restart etcd-cloudinit etcd
  serves_on_full_disk /restart

  fill_disk h1
  host_run h1 systemctl kill --signal=KILL etcd
  within 30 host_run h1 'systemctl show -P NRestarts etcd | grep -qx 1'
  serves_on_full_disk /kill

  fill_disk h1
  host_reboot h1
  serves_on_full_disk /reboot
  host_run h1 'etcdctl member list | grep -q https://'
  host_run h1 'etcdctl snapshot save - | etcdctl snapshot status -' >/dev/null 2>&1

  # The member notices the full disk when it next extends its preallocated log.
  within 30 host_run h1 'yes | head -c 200000 | etcdctl set /large 2>&1 >/dev/null | grep -q full'
  rm "$(host_disk h1)/ballast"
  within 30 host_run h1 etcdctl set /new 1
  is kept host_run h1 etcdctl get /last
}
