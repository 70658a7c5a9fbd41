# Scenarios of the case `units` for targets, mounts, escaped names and direct restarts.
#
# shellcheck shell=bash

units_print_workers() { host_run h1 "systemctl list-units --plain --no-legend --state=active 'crew@*' | cut -d. -f1 | xargs"; }

# The version is the number of workers. The versions 2 and 4 fail after the units have changed.
scenario_units_target() { # optional
  local said
  units_service crew 'restart: crew.target' 'after-start: test {{ version % 2 }} = 1'
  units_unit crew crew.target '[Unit]' '{% for number in range(version) %}' 'Wants=crew@{{ number }}.service' '{% endfor %}' \
    '[Install]' WantedBy=multi-user.target
  units_daemon crew crew@.service '[Unit]' PartOf=crew.target
  units_apply 0 crew 3 >/dev/null
  host_run h1 systemctl start crew@manual

  units_apply 5 crew 2 >/dev/null
  is 'crew@0 crew@1 crew@2 crew@manual' units_print_workers
  units_apply 0 crew 1 >/dev/null
  is 'crew@0 crew@manual' units_print_workers
  units_apply 5 crew 4 >/dev/null
  is 'crew@0 crew@manual' units_print_workers

  said=$(units_apply 0 '' 1)
  [[ $said != *warning* ]] || fail "the removal warns: $said"
  is '' units_print_workers
  is inactive print_property h1 crew.target ActiveState
  is '' host_run h1 find /etc/systemd -name 'crew*' '!' -type d
}

units_check_escaped() { says "$(host_run h1 findmnt -n /srv/my-data)" "size=$(($1 * 1024))k"; }

units_check_unmounted() {
  host_run h1 '! mountpoint -q /srv/my-data' || fail "/srv/my-data is still mounted"
  is '' host_run h1 find /etc/systemd -name 'srv-my*' '!' -type d
}

scenario_units_mount() { # optional
  local mount='srv-my\x2ddata.mount'
  units_service volume "restart: '$mount'"
  units_unit volume "$mount" '[Mount]' What=tmpfs Where=/srv/my-data Type=tmpfs 'Options=size={{ version }}m' \
    '[Install]' WantedBy=multi-user.target
  units_cycle volume units_check_escaped
  units_apply 0 '' 1 >/dev/null
  units_check_unmounted

  # The undo of a first version unmounts too.
  units_apply 5 volume 3 >/dev/null
  units_check_unmounted

  # A unit outside the site needs the mount.
  units_apply 0 volume 1 >/dev/null
  host_run h1 systemd-run --quiet --unit=tenant --property=RequiresMountsFor=/srv/my-data sleep infinity
  says "$(units_apply 0 '' 1)" 'still in use'
  is_active h1 tenant
  units_check_escaped 1
  host_run h1 systemctl stop tenant

  # The mount leaves a service that stays.
  units_apply 0 volume 1 >/dev/null
  units_run 'rm -r services/volume/files'
  units_service volume "restart: 'reader@a\\x2db'"
  units_daemon volume reader@.service '[Install]' WantedBy=multi-user.target
  units_apply 0 volume 1 >/dev/null
  units_check_unmounted
  is_active h1 'reader@a\x2db'
  units_apply 0 '' 1 >/dev/null
  is inactive print_property h1 'reader@a\x2db' ActiveState
}

# The health check needs a file that first a new mount hides, and that is later on a mount that leaves.
scenario_units_mount_rollback() { # optional
  local volume=(files srv-files.mount '[Mount]' What=/srv/volume Where=/srv/files Options=bind)
  host_run h1 'mkdir -p /srv/files /srv/volume; touch /srv/files/data'
  units_service files 'restart: files' 'health: test -e /srv/files/data' 'health-timeout: 10'
  units_daemon files files.service WorkingDirectory=/srv/files '[Install]' WantedBy=multi-user.target
  units_apply 0 files 1 >/dev/null

  units_unit "${volume[@]}"
  says "$(units_apply 5 files 2)" 'was undone'
  is data host_run h1 ls /srv/files
  is 1 units_print_version files

  host_run h1 cp /srv/files/data /srv/volume
  units_apply 0 files 2 >/dev/null
  host_run h1 "unshare --mount sh -c 'umount /srv/files && rm /srv/files/data'"
  units_run 'rm services/files/files/etc/systemd/system/srv-files.mount.j2'
  units_daemon files files.service '[Install]' WantedBy=multi-user.target
  says "$(units_apply 5 files 3)" 'was undone'
  is data host_run h1 ls /srv/files
  units_apply 0 '' 1 >/dev/null
}

# The failed release keeps the new mount busy, but systemd knows of no dependency between them.
scenario_units_mount_busy() { # optional
  local health=('health: test -e /srv/busy/data' 'health-timeout: 10')
  host_run h1 'mkdir -p /srv/busy; touch /srv/busy/data'
  units_service busy 'restart: busy' "${health[@]}"
  units_unit busy busy.service '[Service]' 'ExecStart=/bin/sh -c "cd /srv/busy; exec sleep infinity"' \
    '[Install]' WantedBy=multi-user.target
  units_apply 0 busy 1 >/dev/null

  units_service busy 'restart: [srv-busy.mount, busy]' "${health[@]}"
  units_unit busy srv-busy.mount '[Mount]' What=tmpfs Where=/srv/busy Type=tmpfs '[Install]' WantedBy=multi-user.target
  says "$(units_apply 5 busy 2)" 'was undone'
  is data host_run h1 ls "/proc/$(units_print_pid busy)/cwd/"
  units_apply 0 '' 1 >/dev/null
}

units_is_announced() { host_run h1 etcdctl get "/services/production.$1/h1" >/dev/null 2>&1; }
units_is_withdrawn() { ! units_is_announced "$1"; }

# systemd unloads a mount that no unit wants, and `mount` brings it back without a job.
scenario_units_mount_return() { # optional
  units_service cache 'restart: [cached, srv-cache.mount]'
  units_daemon cache cached.service
  units_unit cache srv-cache.mount '[Mount]' What=tmpfs Where=/srv/cache Type=tmpfs
  units_apply 0 cache 1 >/dev/null

  host_run h1 umount /srv/cache
  within 15 units_is_withdrawn cache
  sleep 2
  host_run h1 mount -t tmpfs tmpfs /srv/cache
  within 5 units_is_announced cache
  units_apply 0 '' 1 >/dev/null
}

# systemd ignores `RestartMode=` before version 254, and the results are the same.
scenario_units_direct_restart() { # optional
  units_service direct 'restart: direct'
  units_daemon direct direct.service Restart=always RestartMode=direct RestartSec=15
  units_apply 0 direct 1 >/dev/null

  # Two regular checks would need at least 3.3 s.
  host_run h1 systemctl kill -s KILL direct
  within 2 units_is_withdrawn direct
  within 30 units_is_announced direct
  host_run h1 systemctl restart direct
  # A change is not blamed for a service that was down before it.
  within 30 units_is_announced direct
  within 30 units_run 'etcdctl status .'

  # The next version is active again before any check sees its crash.
  printf '%s\n' 'restart: direct' 'healthy-for: 10' | units_write services/direct/service.yaml
  units_unit direct direct.service '[Service]' 'Environment=VERSION={{ version }}' 'ExecStart=/usr/bin/timeout 4 sleep infinity' \
    Restart=always RestartMode=direct RestartSec=0
  says "$(units_apply 5 direct 2)" 'was undone'
  is 1 units_print_version direct
  units_apply 0 '' 1 >/dev/null
}

# The sync of a turn must not make the mount of /srv busy.
scenario_units_disk() { # optional
  local image=$HOSTS_STATE/h1/srv.image device
  truncate --size=32M "$image"
  mkfs.ext4 -q "$image"
  device=$(losetup --find --show "$image")
  # shellcheck disable=SC2064 # The variable is gone when the shell exits.
  trap "losetup --detach $device" EXIT
  host_run h1 "mknod /dev/srv b $(stat -c '0x%t 0x%T' "$device")"

  units_service disk 'restart: srv.mount'
  units_unit disk srv.mount '[Mount]' What=/dev/srv Where=/srv Type=ext4 'Options=commit=1{{ version }}'
  units_cycle disk units_check_disk
  units_apply 0 '' 1 >/dev/null
  is '' host_run h1 'findmnt -n /srv || true'

  # A service unit mounts and unmounts the disk by itself.
  units_service owner 'restart: owner'
  units_daemon owner owner.service 'ExecStartPre=/bin/mount -o commit=1{{ version }} /dev/srv /srv' 'ExecStopPost=/bin/umount /srv'
  units_cycle owner units_check_disk
  units_apply 0 '' 1 >/dev/null
}

units_check_disk() { says "$(host_run h1 findmnt -n /srv)" "commit=1$1"; }
