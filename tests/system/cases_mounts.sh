# A data directory on a file system of its own.
#
# shellcheck shell=bash

# name_data_directory HOST WAY: configure /mnt/fast/etcd as the data directory, in one of five ways.
name_data_directory() {
  local disk drop_in
  disk=$(host_disk "$1")
  drop_in=$disk/etc/systemd/system/etcd.service.d/data.conf
  rm -f "$disk/etc/credstore/etcd.cloud-config"
  : >"$disk/etc/default/etcd"
  printf '[Service]\nReadWritePaths=-/mnt/fast/etcd\n' >"$drop_in"

  case $2 in
    0)
      rm "$drop_in"
      printf '#cloud-config\ncoreos: {etcd: {name: h1, data-dir: /mnt/fast/etcd}}\n' >"$disk/etc/credstore/etcd.cloud-config"
      ;;
    1) echo ETCD_DATA_DIR=/mnt/fast/etcd >"$disk/etc/default/etcd" ;;
    2)
      ln -sfn ../mnt/fast/etcd "$disk/srv/link"
      echo ETCD_DATA_DIR=/srv/link >"$disk/etc/default/etcd"
      ;;
    3) printf 'ExecStart=\nExecStart=/usr/bin/etcd --data-dir /mnt/fast/etcd\n' >>"$drop_in" ;;
    4)
      printf 'name: h1\ndata-dir: /mnt/fast/etcd\n' >"$disk/etc/etcd/etcd.yml"
      echo ETCD_CONFIG_FILE=/etc/etcd/etcd.yml >"$disk/etc/default/etcd"
      ;;
  esac
}

# boot_with_late_disk FIRST LAST: boot h1 once for each number, write a key at once, and check those of all earlier boots.
boot_with_late_disk() {
  local boot disk
  disk=$(host_disk h1)
  for boot in $(seq "$1" "$2"); do
    name_data_directory h1 $(((boot - 1) % 5))
    echo "BOOT=$boot" >"$disk/etc/boot-number"
    if [ "$boot" = 1 ]; then host_boot h1; else host_reboot h1; fi

    within 60 is_active h1 first-write
    within 60 is_active h1 etcd-discovery
    is "$(seq -f '/boots/%g' "$boot" | sort)" host_run h1 etcdctl ls --sort /boots
    # The mount exists only in the host's namespace, so this lists what it hides.
    is "" find "$disk/mnt/fast" -mindepth 1
  done
}

# The disk arrives some seconds after the boot, as a volume with nofail can.
case_late_mount() {
  local disk
  install_on_disk h1
  disk=$(host_disk h1)
  mkdir -p "$disk"/{disk/lost+found,mnt/fast,etc/systemd/system/etcd-discovery.service.d}
  echo '/disk /mnt/fast none bind,nofail,x-systemd.requires=slow-disk.service 0 0' >"$disk/etc/fstab"
  printf '%s\n' '[Unit]' DefaultDependencies=no '[Service]' Type=oneshot RemainAfterExit=yes 'ExecStart=sleep 3' \
    >"$disk/etc/systemd/system/slow-disk.service"
  # shellcheck disable=SC2016 # BOOT is expanded by systemd.
  printf '%s\n' '[Unit]' After=etcd.service '[Service]' Type=oneshot RemainAfterExit=yes EnvironmentFile=/etc/boot-number \
    'ExecStart=etcdctl set /boots/${BOOT} written' '[Install]' WantedBy=multi-user.target \
    >"$disk/etc/systemd/system/first-write.service"

  echo ETCD_DISCOVERY_DATA_DIR=/mnt/fast/tokens >"$disk/etc/default/etcd-discovery"
  printf '[Service]\nReadWritePaths=-/mnt/fast/tokens\n' >"$disk/etc/systemd/system/etcd-discovery.service.d/data.conf"
  chroot "$disk" sh -ec 'install -d -m 0700 -o etcd-discovery /disk/tokens; systemctl --quiet enable first-write etcd-discovery'

  boot_with_late_disk 1 2
}

scenario_late_mount_ten_boots() { # optional
  boot_with_late_disk 3 10
}

# Both programs restore into a mount point, by the commands of the manual. A disk that fails keeps etcd from starting.
scenario_late_mount_restore() {
  name_data_directory h1 1
  host_run h1 'set -e; systemctl daemon-reload; systemctl start etcd-backup; systemctl stop etcd
    mkdir -p /volume/lost+found; echo "/volume /var/lib/etcd none bind 0 0" >>/etc/fstab
    : >/etc/default/etcd; rm -f /run/systemd/system/etcd.service.d/20-cloudinit.conf
    systemctl daemon-reload; if systemctl start etcd 2>/dev/null; then exit 1; fi
    systemctl show -P StatusText etcd | grep "has changed from /mnt/fast/etcd"
    mv /mnt/fast/etcd /mnt/fast/old; systemctl start etcd; etcdctl set /later 1' >/dev/null

  host_run h1 "set -e; $(guide_text backup/empty)
    $(print_block docs/operate/backup.md "Restore a cluster" 1)" >/dev/null
  is /boots host_run h1 etcdctl ls /

  # shellcheck disable=SC2016 # Expanded on the host.
  host_run h1 "set -e; $(guide_text backup/empty)"'
    etcdutl snapshot restore "$(ls /var/lib/etcd-backup/*.snap | head -n 1)" --data-dir /var/lib/etcd 2>&1
    chown -R etcd:etcd /var/lib/etcd; systemctl start etcd' >/dev/null
  # One of the ten boots has the configuration file of etcd 3, which makes its commands the default.
  is written host_run h1 ETCDCTL_API=2 etcdctl get /boots/1

  host_run h1 'set -e; echo "none /mnt/broken no-such-type nofail 0 0" >>/etc/fstab; systemctl daemon-reload
    echo ETCD_DATA_DIR=/mnt/broken/etcd >/etc/default/etcd; ! systemctl restart etcd 2>/dev/null'
  within 20 host_run h1 "journalctl -u etcd -o cat | grep -F 'its data is on mnt-broken.mount, which has not started'"
}
