# Cases of tests/system/run: drains and reboots in the fleet of cloud-config/fleet.md. h1 to h3 are members, h4 and h5 workers.
#
# shellcheck shell=bash

# reboot_add_witness HOST: add a unit that logs before the host's etcd starts and after it has stopped. The host goes down
# only after a write has succeeded without it, and not while the file `stuck` exists.
reboot_add_witness() {
  local disk
  disk=$(host_disk "$1")
  mountpoint -q "$disk/shared" || mount --bind --mkdir "$(fleet_shared)" "$disk/shared"
  cat >"$disk/usr/local/bin/witness" <<END
#!/bin/sh
echo "down $1" >>/shared/boots
cd /shared/client
until etcdctl -C https://$(host_address h1):4001,https://$(host_address h2):4001,https://$(host_address h3):4001 \
  --ca-file etcd.ca --cert-file etcd.cert --key-file etcd.key set /down/$1 yes; do sleep 0.2; done
echo "quorum $1" >>/shared/boots
while [ -e /shared/stuck ]; do sleep 0.2; done
END
  chmod +x "$disk/usr/local/bin/witness"
  cat >"$disk/etc/systemd/system/witness.service" <<END
[Unit]
Before=etcd.service
RequiresMountsFor=/shared

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sh -c 'echo "up $1" >>/shared/boots'
ExecStop=/usr/local/bin/witness
TimeoutStopSec=infinity

[Install]
RequiredBy=etcd.service
END
  chroot "$disk" systemctl --quiet enable witness.service
}

reboot_announces() { [ "$(host_run h1 etcdctl ls /services/web | sed 's,.*/,,' | sort | xargs)" = "$*" ]; }
reboot_says() { [[ $(print_property "$1" "$2" StatusText) = *"$3"* ]]; }
reboot_is_free() { host_run h1 etcdctl reboot --status | grep -x 'Available: 1'; }
reboot_has_boots() { [ "$(grep -c '^up ' "$(fleet_shared)/boots")" = "$1" ]; }

# reboot_update HOST UNIT...: update a library of all our programs as the daily upgrade does, with needrestart in automatic mode.
# Check that it restarts another service that uses the library, and none of these units.
reboot_update() {
  local before other
  host_run "$1" systemd-run --quiet -u other -p Type=exec -E LD_PRELOAD=libgcc_s.so.1 sleep 9999
  other=$(print_property "$1" other InvocationID)
  before=$(host_run "$1" systemctl show -p Id,InvocationID "${@:2}")
  printf '%s\n' '[Service]' Type=oneshot 'Environment=NEEDRESTART_MODE=a DEBIAN_FRONTEND=noninteractive' \
    "ExecStart=sh -c 'cp /srv/libgcc-s1_*.deb /var/cache/apt/archives; apt-get install -y --reinstall libgcc-s1'" \
    >"$(host_disk "$1")/etc/systemd/system/apt-daily-upgrade.service"
  host_run "$1" 'systemctl daemon-reload && timeout 120 systemctl start apt-daily-upgrade' || fail "the update of $1 has not ended"
  has_restarted "$1" other "$other" || fail "needrestart has restarted nothing on $1"
  is "$before" host_run "$1" systemctl show -p Id,InvocationID "${@:2}"
}

case_reboot() {
  local host first boots hosts=(h1 h2 h3 h4 h5)
  # Without the window and the automatic reboots of the example.
  fleet_make_disks "sed -i '/locksmith:/d; /etcd-reboot.path/,+1d' fleet-*.yaml
    $(guide_text example/secret)
    $(guide_text example/user-data)" member member member worker worker
  boots=$(fleet_shared)/boots
  for host in "${hosts[@]}"; do reboot_add_witness "$host" && host_start "$host"; done
  for host in h1 h2 h3; do within 120 has_voters "$host" 3; done
  within 120 fleet_has_groups h4 h5
  guide h1 example/configure >/dev/null
  within 120 reboot_announces h4 h5
  host_run h1 etcdctl rollout wait /config/web --timeout 120s >/dev/null
  host_run h1 etcdctl host add witness --role root --dir /shared/client >/dev/null

  within 30 host_run h1 etcdctl host drain h4 --reason 'new disk'
  within 30 reboot_announces h5
  within 40 fleet_job_runs_on h5

  # Otherwise h5, the last instance of web, would not reboot.
  host_run h1 etcdctl rollout release h4 >/dev/null

  # All at once; h5 as after an update.
  guide h1 hosts/pause >/dev/null
  : >"$boots"
  touch "$(fleet_shared)/stuck"
  is disabled host_run h5 'systemctl is-enabled etcd-reboot.path || true'
  host_run h5 "$(print_block docs/operate/hosts.md "Reboot after updates" 1)" 2>/dev/null
  for host in h1 h2 h3 h4; do host_run "$host" systemd-run --quiet --no-block -u by-hand -p Type=notify etcdctl reboot; done
  host_run h5 touch /run/reboot-required
  within 30 reboot_says h5 etcd-reboot "waiting for"
  within 30 reboot_says h1 by-hand "waiting for"
  reboot_update h5 etcd etcd-reboot etcd-announce@web job
  reboot_update h1 etcd by-hand
  guide h1 hosts/allow >/dev/null

  # The first one loses its power on the way down.
  within 60 grep -q '^quorum ' "$boots"
  first=$(sed -n '1s/down //p' "$boots")
  host_crash "$first"
  rm "$(fleet_shared)/stuck"
  for host in "${hosts[@]}"; do
    [ "$host" != "$first" ] || continue
    within 60 reboot_says "$host" "$([ "$host" = h5 ] && echo etcd-reboot || echo by-hand)" "held by $first"
  done
  within 60 host_run "$([ "$first" = h1 ] && echo h2 || echo h1)" "etcdctl host list | grep '^$first .*silent'"
  is "down $first quorum $first" xargs -a "$boots"

  host_start "$first"
  within 240 reboot_has_boots 5
  within 90 reboot_is_free
  is "${hosts[*]}" bash -c "sed -n 's/^down //p' '$boots' | sort | xargs"
  is "$(sed -n 's/^down \(.*\)/down \1 quorum \1 up \1/p' "$boots" | xargs)" xargs -a "$boots"

  within 60 reboot_says h4 etcd-announce@web "drained: new disk"
  within 60 reboot_says h4 job "drained: new disk"
  within 40 fleet_job_runs_on h5
  within 30 reboot_announces h5
  is "" host_run h4 "journalctl -o cat -u etcd-announce@web | sed -n '/drained/,\$p' | grep '^announcing' || true"
  is "" bash -c "sed -n '/h5/,\$p' '$(fleet_shared)/log' | grep -v h5 || true"
  host_run h1 etcdctl host resume h4 >/dev/null
  within 30 reboot_announces h4 h5
  within 30 reboot_says h4 job "held by h5"
}

# One host: the stop delay of the unit, a window from a cloud-config and from the file, and an inhibitor.
case_reboot_waits() {
  local disk day boot
  install_on_disk h1
  disk=$(host_disk h1)
  mkdir -p "$disk/etc/systemd/system/etcd-reboot.service.d"
  printf '%s\n' '[Service]' ExecStart= 'ExecStart=/usr/bin/etcdctl reboot --force' \
    >"$disk/etc/systemd/system/etcd-reboot.service.d/single.conf"
  printf '%s\n' '[Service]' 'ExecStart=/bin/sleep infinity' "ExecStop=/bin/sh -c 'etcdctl ls /services/web >/root/at-stop'" \
    '[Install]' WantedBy=multi-user.target >"$disk/etc/systemd/system/web.service"
  host_boot h1
  within 60 is_active h1 etcd
  host_run h1 "systemctl enable web; $(print_block docs/rollouts/balancers.md "The announce unit" 1)" 2>/dev/null
  within 30 reboot_says h1 etcd-announce@web announcing
  host_run h1 'touch -d "+2.9 seconds" /root/earliest; systemctl restart web'
  host_run h1 'test /root/at-stop -nt /root/earliest && test ! -s /root/at-stop' || fail "web has stopped too early"
  within 30 reboot_says h1 etcd-announce@web announcing

  day=$(LC_ALL=C date -d '+3 days' +%a)
  printf '%s\n' '#cloud-config' coreos: "  locksmith: {window-start: $day 04:00, window-length: 1h}" \
    '  units: [{name: etcd-reboot.path, command: start}]' >"$disk/root/window.yaml"
  host_run h1 'etcd-cloudinit --from-file /root/window.yaml && touch /run/reboot-needed' >/dev/null
  within 30 reboot_says h1 etcd-reboot "the reboot window, which opens $day"

  host_run h1 systemd-run --quiet -u backup systemd-inhibit --what=shutdown --mode=block --who=backup --why=nightly sleep 9999
  within 30 host_run h1 'systemd-inhibit --list | grep nightly'
  echo REBOOT_WINDOW_LENGTH=7d >"$disk/etc/etcd/reboot.conf"
  host_run h1 systemctl restart etcd-reboot
  within 30 reboot_says h1 etcd-reboot 'the inhibitor "backup" (nightly)'
  reboot_is_free >/dev/null
  is "" host_run h1 "journalctl -o cat -u etcd-reboot -u etcd-announce@web | grep -E 'drained|took' || true"

  boot=$(host_run h1 cat /proc/sys/kernel/random/boot_id)
  host_run h1 systemctl stop backup
  within 120 host_run h1 grep -v "$boot" /proc/sys/kernel/random/boot_id
  within 60 reboot_is_free
}
