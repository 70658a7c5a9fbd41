# The case `quorum` of tests/system/run: `min-healthy` keeps the quorum of a real service.
# h1 is our member. The workers h2 to h4 run Debian's etcd as the service `kv`.
#
# shellcheck shell=bash

# quorum_add_service HOST: add a member of kv. Each time that it has stopped, it logs whether the others commit a write.
quorum_add_service() {
  local disk address host peers='' endpoints=''
  disk=$(host_disk "$1") address=$(host_address "$1")
  for host in h2 h3 h4; do
    peers+=,$host=http://$(host_address "$host"):3380
    endpoints+=,$(host_address "$host"):3379
  done

  mountpoint -q "$disk/shared" || mount --bind --mkdir "$(fleet_shared)" "$disk/shared"
  mkdir -p "$disk"/{opt/kv,etc/etcd/announce.d}
  cp "$(hosts_etcd_base)"/usr/bin/{etcd,etcdctl} "$disk/opt/kv"
  cat >"$disk/opt/kv/write" <<END
#!/bin/sh
for attempt in 1 2 3 4 5 6; do /opt/kv/etcdctl --endpoints ${endpoints#,} put attempt \$attempt && exit; done
exit 1
END
  chmod +x "$disk/opt/kv/write"

  echo ETCD_SNAPSHOT_COUNT=1000 >"$disk/etc/kv.env"
  cat >"$disk/etc/systemd/system/kv.service" <<END
[Unit]
RequiresMountsFor=/shared

[Service]
EnvironmentFile=/etc/kv.env
ExecStart=/opt/kv/etcd --name $1 --data-dir /var/lib/kv --initial-cluster ${peers#,} --election-timeout 3000 \
  --listen-peer-urls http://$address:3380 --initial-advertise-peer-urls http://$address:3380 \
  --listen-client-urls http://0.0.0.0:3379 --advertise-client-urls http://$address:3379
ExecStopPost=/bin/sh -c '/opt/kv/write && echo kept-$1 >>/shared/stops || echo lost-$1 >>/shared/stops'

[Install]
WantedBy=multi-user.target
END
  printf '%s\n' "ETCD_ANNOUNCE_VALUE=$address:3379" ETCD_ANNOUNCE_STOP_DELAY=0 ETCD_ANNOUNCE_CHECK_INTERVAL=2 \
    'ETCD_ANNOUNCE_CHECK=/opt/kv/etcdctl --endpoints 127.0.0.1:3379 endpoint health' >"$disk/etc/etcd/announce.d/kv.conf"
  chroot "$disk" systemctl --quiet enable kv.service etcd-announce@kv.service
}

# quorum_apply COUNT: apply the hook with this setting of kv, and wait for the outcome.
quorum_apply() {
  cat >"$(host_disk h1)/root/kv.yaml" <<END
keys:
  /system/kv:
    env: "ETCD_SNAPSHOT_COUNT=$1\n"
  /hooks/workers:
    kv: |
      key: /system/kv
      files: [{dest: /etc/kv.env, copy: /system/kv/env}]
      services: [kv]
      command: systemctl restart kv
      verify: /opt/kv/etcdctl --endpoints 127.0.0.1:3379 endpoint health
      on-failure: rollback
      rollout: {at-once: 1}
      healthy-for: 0
      min-healthy: majority
END
  host_run h1 etcdctl apply /root/kv.yaml --strict --wait --timeout 300s >"$HOSTS_STATE/h1/apply" 2>&1 ||
    fail "$(cat "$HOSTS_STATE/h1/apply")"
}

case_quorum() {
  local host commands job boot stops reason='h4 is silent, and /services/kv must keep 2 of 3 instances healthy'
  commands="sed -i -E '/peers: .*:7001|cluster-size|locksmith:/d; s/(peers: [^,]*),.*/\\1]/; s,/services/web/,/services/kv/,' fleet-*.yaml"
  commands+=$'\n'$(guide_text example/secret)$'\n'$(guide_text example/user-data)
  fleet_make_disks "$commands" member worker worker worker
  stops=$(fleet_shared)/stops
  for host in h2 h3 h4; do quorum_add_service "$host"; done
  for host in h1 h2 h3 h4; do host_start "$host"; done
  for host in h2 h3 h4; do
    within 240 host_run h1 "etcdctl host show $host | grep /hooks/"
    within 120 host_run h1 "etcdctl host show $host | grep '/services/kv/$host .*announced'"
  done
  quorum_apply 1000
  : >"$stops"

  # While one member is dead, neither a change nor a reboot nor a drain takes a second one.
  host_crash h4
  within 60 host_run h1 "etcdctl host list | grep '^h4 .*silent'"
  boot=$(host_run h2 cat /proc/sys/kernel/random/boot_id)
  quorum_apply 2000 &
  job=$!
  host_run h2 systemd-run --quiet --no-block -u by-hand -p Type=notify -p TimeoutStartSec=infinity etcdctl reboot
  within 60 grep "$reason" "$HOSTS_STATE/h1/apply"
  within 60 reboot_says h2 by-hand "$reason"
  says "$(print_failure 4 host_run h1 etcdctl host drain h3)" "$reason"
  host_run h3 /opt/kv/write >/dev/null
  is "" cat "$stops"

  # With that member back, the change and the reboot go on without a command.
  host_start h4
  wait "$job"
  within 180 host_run h2 grep -v "$boot" /proc/sys/kernel/random/boot_id
  within 120 reboot_is_free
  for host in h2 h3 h4; do
    # shellcheck disable=SC2016 # Expanded on the host.
    within 60 host_run "$host" 'grep -z =2000 "/proc/$(systemctl show -P MainPID kv)/environ"'
  done
  is "kept-h2 kept-h2 kept-h3 kept-h4" bash -c "sort '$stops' | xargs"
}
