# Functions for test hosts: containers with a booted systemd, each with its own disk, address and machine-id, on
# one bridge. To be sourced. Needs root and the Debian packages systemd-container, debootstrap, iproute2 and
# util-linux.
#
#   HOSTS_STATE=/run/oxetcd-hosts     where their disks are (memory), removed by hosts_end
#   HOSTS_CACHE=/var/cache/oxetcd-hosts   the minimal Debian they are made of, kept
#   HOSTS_BRIDGE=oxh0  HOSTS_NET=10.79.0  HOSTS_SUITE=bookworm
#
# shellcheck shell=bash

HOSTS_STATE=${HOSTS_STATE:-/run/oxetcd-hosts}
HOSTS_CACHE=${HOSTS_CACHE:-/var/cache/oxetcd-hosts}
HOSTS_BRIDGE=${HOSTS_BRIDGE:-oxh0}
HOSTS_NET=${HOSTS_NET:-10.79.0}
HOSTS_SUITE=${HOSTS_SUITE:-bookworm}
# Timeout of a boot or a stop, in seconds.
HOSTS_PATIENCE=${HOSTS_PATIENCE:-60}

# hosts_missing: print why hosts cannot be booted here; nothing if they can.
hosts_missing() {
  [ "$(id -u)" = 0 ] || { echo "not root"; return; }
  local command
  for command in systemd-nspawn debootstrap ip nsenter; do
    command -v "$command" >/dev/null || { echo "no $command"; return; }
  done
  unshare --mount --net true 2>/dev/null || echo "namespaces are not permitted"
}

# hosts_mirror: print the Debian archive of the local apt, which has the other releases too. Without one, print nothing, so
# that debootstrap uses its default.
hosts_mirror() {
  # shellcheck disable=SC2016 # apt expands the field.
  apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Label: Debian' | sed -n 1p
}

# hosts_base: create the minimal Debian once, from the archive of the local apt, and print its path.
hosts_base() (
  # The name changes with the list of packages, so that an older one is not used.
  local base=$HOSTS_CACHE/$HOSTS_SUITE-3 mirror
  mkdir -p "$HOSTS_CACHE"
  exec 9>"$base.lock" && flock 9
  if [ ! -e "$base/.done" ]; then
    mirror=$(hosts_mirror)
    rm -rf "$base"
    mkdir -p "$base"
    debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,iproute2,curl,ca-certificates,openssh-server \
      "$HOSTS_SUITE" "$base" "$mirror" >"$base.log" 2>&1 || { tail -n 5 "$base.log" >&2; return 1; }
    rm -rf "$base"/var/cache/apt/archives/*.deb
    touch "$base/.done"
  fi
  echo "$base"
)

# hosts_derive NAME COMMANDS PACKAGE...: create a copy of the minimal Debian with these packages once, run the commands in
# it, and print its path. Hosts are made of it if HOSTS_BASE is that path. NAME changes with the other arguments.
hosts_derive() (
  minimal=$(hosts_base) || exit 1
  base=$minimal-$1
  exec 9>"$base.lock" && flock 9
  if [ ! -e "$base/.derived" ]; then
    rm -rf "$base"
    cp -a "$minimal" "$base"
    printf '#!/bin/sh\nexit 101\n' | command install /dev/stdin "$base/usr/sbin/policy-rc.d"
    chroot "$base" sh -ec "apt-get update -q
      DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends -o Dpkg::Options::=--force-unsafe-io ${*:3}
      $2
      apt-get clean; rm /usr/sbin/policy-rc.d" >"$base.log" 2>&1 || { tail -n 5 "$base.log" >&2; exit 1; }
    touch "$base/.derived"
  fi
  echo "$base"
)

# hosts_cloud_base: the same with cloud-init, nginx, HAProxy, needrestart and sudo. cloud-init reads local seeds only.
hosts_cloud_base() {
  hosts_derive cloud-4 "systemctl disable nginx haproxy; cd /srv; apt-get download libgcc-s1
    printf '%s\n' 'datasource_list: [NoCloud]' 'network: {config: disabled}' 'cloud_init_modules: [write-files]' \
      'cloud_config_modules: [runcmd]' 'cloud_final_modules: [scripts-user]' >/etc/cloud/cloud.cfg.d/99-test.cfg" \
    cloud-init nginx-light haproxy needrestart sudo
}

# hosts_etcd_base: the same with Debian's etcd, Patroni, PostgreSQL and rpm. Since hosts have no network, apt gets etcd's
# packages from a folder.
hosts_etcd_base() {
  hosts_derive etcd-1 'systemctl disable patroni postgresql; rm -rf /etc/postgresql/* /var/lib/postgresql/*
    mkdir /srv/debian; cd /srv/debian; apt-get download etcd-server etcd-client
    apt-cache show --no-all-versions etcd-server etcd-client | sed "s,^Filename: .*/,Filename: ./," >Packages
    echo "deb [trusted=yes] file:/srv/debian ./" >/etc/apt/sources.list; apt-get update -q' \
    etcd-server etcd-client patroni python3-etcd postgresql rpm
}

# hosts_etcd33_base: the same with etcd 3.3 of Debian 11, which Ubuntu 22.04 has too, and with apt-utils, as a server has it.
hosts_etcd33_base() {
  hosts_derive etcd33-1 'sed -i "p; s/ bookworm / bullseye /" /etc/apt/sources.list; apt-get update -q
    DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends etcd-server/bullseye etcd-client/bullseye' \
    apt-utils
}

# hosts_shop_base: the same with Python, git and sudo. apt can install nginx from a folder.
hosts_shop_base() {
  hosts_derive shop-1 'mkdir /srv/debian; cd /srv/debian; apt-get download nginx nginx-common
    apt-cache show --no-all-versions nginx nginx-common | sed "s,^Filename: .*/,Filename: ./," >Packages
    echo "deb [trusted=yes] file:/srv/debian ./" >/etc/apt/sources.list; apt-get update -q' \
    python3 git sudo
}

# hosts_site_base SITE PACKAGE...: Debian 13 with these packages. Hosts have no route out, so apt finds the packages of that
# example site in a folder of the image. As in a cloud image, apt has no package lists yet.
hosts_site_base() {
  local packages name
  packages=$(sed -n 's/^packages: \[\(.*\)\]$/\1/p' "$1"/services/*/service.yaml | tr -d , | xargs)
  name=${1##*/}-1-$(cksum <<<"$packages ${*:2}" | cut -d ' ' -f 1)
  HOSTS_SUITE=trixie hosts_derive "$name" "packages='$packages'; $(cat <<'END'
    apt-get clean
    apt-get install -y -q --download-only --no-install-recommends $packages
    mkdir /srv/debian; cd /srv/debian
    for download in /var/cache/apt/archives/*.deb; do
      file=$(dpkg-deb -f "$download" Package).deb
      mv "$download" "$file"
      dpkg-deb -f "$file"
      printf 'Filename: ./%s\nSize: %s\nSHA256: %.64s\n\n' "$file" "$(stat -c %s "$file")" "$(sha256sum "$file")"
    done >Packages
    echo 'deb [trusted=yes] file:/srv/debian ./' >/etc/apt/sources.list
    rm -r /var/lib/apt/lists/*
    printf '%s\n' force-unsafe-io 'path-exclude=/usr/share/doc/*' 'path-exclude=/usr/share/locale/*' >/etc/dpkg/dpkg.cfg.d/test
END
  )" "${@:2}"
}

# hosts_older_systemd_base: Debian 12 with systemd 247 of Debian 11, whose own glibc is too old for the programs.
hosts_older_systemd_base() {
  HOSTS_SUITE=bookworm hosts_derive systemd247-1 'sed -i "p; s/ bookworm / bullseye /" /etc/apt/sources.list; apt-get update -q
    DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends --allow-downgrades \
      systemd/bullseye systemd-sysv/bullseye libsystemd0/bullseye libsystemd-shared-
    rm -r /var/lib/apt/lists/*'
}

# host_disk NAME: print the path of its root.
host_disk() { echo "$HOSTS_STATE/$1/root"; }

# host_address NAME: print its address, which follows from the number at the end of its name.
host_address() { echo "$HOSTS_NET.$((10 + ${1##*[!0-9]}))"; }

# host_make NAME [FOLDER]: create its disk and network without booting it. A name is letters and a number from 0 to 99.
# The disk starts with the changes that host_save has put into FOLDER.
host_make() {
  local name=$1 base disk folder=$HOSTS_STATE/$1
  base=${HOSTS_BASE:-$(hosts_base)} || return 1
  disk=$(host_disk "$name")
  mkdir -p "$folder"
  mount -t tmpfs -o mode=0755,size=2g "oxetcd-$name" "$folder"
  mkdir "$folder/upper" "$folder/work" "$disk"
  [ -z "${2-}" ] || cp -aT "$2" "$folder/upper"
  mount -t overlay -o "lowerdir=$base,upperdir=$folder/upper,workdir=$folder/work" "oxetcd-$name" "$disk"
  echo "$name" >"$disk/etc/hostname"
  printf '127.0.0.1 localhost\n%s %s\n' "$(host_address "$name")" "$name" >"$disk/etc/hosts"
  printf '%s' "$HOSTS_BRIDGE $name" | md5sum | cut -c1-32 >"$disk/etc/machine-id"
  # The secret with which members join, as in the image of a cluster's hosts.
  mkdir -p -m 0700 "$disk/etc/credstore"
  (umask 077 && echo 5e0c2f6d9b1a47e38d5f0a6c7b2e94d1f3a8c05b6e7d19248c3fb0a5d6e17f92 >"$disk/etc/credstore/etcd.peer-secret")
  # So that the journal is kept over boots.
  mkdir -p "$disk/var/log/journal"
  local unit
  for unit in console-getty.service apt-daily.timer apt-daily-upgrade.timer systemd-networkd.service \
    systemd-timesyncd.service e2scrub_reap.service; do
    ln -sfn /dev/null "$disk/etc/systemd/system/$unit"
  done
  # Each daemon-reload starts every generator. These are for disks, consoles and boot options, which a container does not have.
  local generator
  mkdir -p "$disk/etc/systemd/system-generators"
  for generator in cryptsetup debug getty gpt-auto hibernate-resume integritysetup rc-local run system-update veritysetup; do
    ln -sfn /dev/null "$disk/etc/systemd/system-generators/systemd-$generator-generator"
  done
  # Each apt command would read the index of an archive that the host cannot reach.
  [ -n "${HOSTS_BASE-}" ] || rm -rf "$disk"/var/lib/apt/lists/*
  host_plug "$name"
}

# host_use_ext4 NAME: move its disk to an ext4 image, for host_cut_power. Only the host mounts that image, so that no other
# test syncs it. From now on, use host_run to reach its files.
host_use_ext4() {
  truncate --size=900M "$HOSTS_STATE/$1/image"
  mkfs.ext4 -q -d "$(host_disk "$1")" "$HOSTS_STATE/$1/image"
}

# host_save NAME FOLDER: save the changes to its disk, unless those of another host get there first.
host_save() {
  cp -a "$HOSTS_STATE/$1/upper" "$2.$HOSTS_BRIDGE-$1"
  mv -T "$2.$HOSTS_BRIDGE-$1" "$2" 2>/dev/null || rm -r "$2.$HOSTS_BRIDGE-$1"
}

# host_plug NAME: create its network namespace and connect it to the bridge.
host_plug() {
  local name=$1 port=$HOSTS_BRIDGE-$1
  if ! ip link show "$HOSTS_BRIDGE" >/dev/null 2>&1; then
    ip link add "$HOSTS_BRIDGE" type bridge
    ip address add "$HOSTS_NET.1/24" dev "$HOSTS_BRIDGE"
    ip link set "$HOSTS_BRIDGE" up
  fi
  ip netns add "$port"
  ip -n "$port" link set lo up
  ip link add "$port" type veth peer name eth0 netns "$port"
  ip link set "$port" master "$HOSTS_BRIDGE" up
  ip -n "$port" address add "$(host_address "$name")/24" dev eth0
  ip -n "$port" link set eth0 up
  # Otherwise a new port does not forward for some time.
  bridge link set dev "$port" state 3 2>/dev/null || true

  # The MAC address of a predecessor can stay cached for longer than a connection waits. Another host may be ending meanwhile.
  local other
  ip neighbour flush dev "$HOSTS_BRIDGE"
  for other in "/run/netns/$HOSTS_BRIDGE"-*; do ip -n "${other##*/}" neighbour flush all 2>/dev/null || true; done
}

# host_groups NAME: print its control groups; two systems in one group would stop each other's services.
host_groups() {
  local mount
  for mount in /sys/fs/cgroup/unified /sys/fs/cgroup/systemd /sys/fs/cgroup; do
    [ ! -e "$mount/cgroup.procs" ] || echo "$mount/$HOSTS_BRIDGE-$1"
  done
}

# host_boot NAME: boot it and wait until it is up. It is started again after a reboot.
host_boot() { host_start "$1" && host_wait "$1"; }

# host_start NAME: boot it without waiting.
host_start() {
  local name=$1
  setsid bash -c "$(declare -f host_groups host_container host_disk); $(declare -p HOSTS_STATE HOSTS_BRIDGE)
    host_container $name" </dev/null >/dev/null 2>&1 &
  echo $! >"$HOSTS_STATE/$name/runner"
}

# host_container NAME: run its container, again after exit status 133, which means reboot. The optional file `environment`
# beside its disk has variables for systemd-nspawn.
host_container() {
  local name=$1 group status=133 variables=() mounting=() image=$HOSTS_STATE/$1/image
  # shellcheck disable=SC2016 # The inner shell expands them.
  [ ! -e "$image" ] || mounting=(unshare --mount sh -ec 'mount -o loop "$0" "$1"; shift; exec "$@"' "$image" "$(host_disk "$name")")
  [ ! -e "$HOSTS_STATE/$name/environment" ] || mapfile -t variables <"$HOSTS_STATE/$name/environment"
  while [ "$status" = 133 ]; do
    status=0
    (
      for group in $(host_groups "$name"); do
        mkdir -p "$group" && echo "$BASHPID" >"$group/cgroup.procs"
      done
      echo "$BASHPID" >"$HOSTS_STATE/$name/container"
      exec env -i PATH="$PATH" "${variables[@]}" "${mounting[@]}" \
        systemd-nspawn --quiet --directory="$(host_disk "$name")" --machine="$HOSTS_BRIDGE-$name" --hostname="$name" \
        --register=no --keep-unit --link-journal=no --resolv-conf=off --timezone=off --console=pipe \
        --network-namespace-path="/run/netns/$HOSTS_BRIDGE-$name" --capability=CAP_NET_ADMIN --boot
    ) </dev/null >>"$HOSTS_STATE/$name/console" 2>&1 || status=$?
  done
}

# host_init NAME: print the id of its PID 1; nothing if it does not run.
host_init() {
  # With builtins alone, since each command in a host needs it.
  local container process children= status is_init=$'NSpid:[0-9\t]*\t1\n'
  read -r container <"$HOSTS_STATE/$1/container" || return 0
  read -r children <"/proc/$container/task/$container/children" || true
  for process in $children; do
    read -r -d '' status <"/proc/$process/status" || true
    if [[ ${status-} =~ $is_init ]]; then
      echo "$process"
      return
    fi
  done
} 2>/dev/null

# host_run NAME COMMAND...: run a command in it; a single word is a command line for its shell.
host_run() {
  local name=$1 init
  shift
  init=$(host_init "$name")
  [ -n "$init" ] || { echo "$name does not run" >&2; return 1; }
  [ $# -gt 1 ] || set -- /bin/sh -c "$1"
  # A shell forks instead of nsenter, which stops itself for good when a shutdown sends SIGSTOP to all processes of the host.
  nsenter --no-fork -t "$init" -m -u -i -n -p -C -r -w /bin/sh -c '"$@"; exit' - \
    /usr/bin/env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LANG=C.UTF-8 "$@"
}

# host_wait NAME: wait until it is booted.
host_wait() {
  local name=$1 end=$((SECONDS + HOSTS_PATIENCE)) state=
  while [ $SECONDS -lt $end ]; do
    state=$(host_run "$name" systemctl is-system-running 2>/dev/null) || true
    case $state in running | degraded) return 0 ;; esac
    sleep 0.4
  done
  echo "$name did not come up: ${state:-no answer}" >&2
  tail -n 5 "$HOSTS_STATE/$name/console" >&2
  return 1
}

# wait_gone PID: wait until a process has exited.
wait_gone() {
  local end=$((SECONDS + HOSTS_PATIENCE))
  while [ $SECONDS -lt $end ]; do
    case $(sed 's/.*) //' "/proc/$1/stat" 2>/dev/null) in "" | Z*) return 0 ;; esac
    sleep 0.05
  done
  return 1
}

# host_reboot NAME: reboot it and wait until it is up.
host_reboot() {
  local init
  init=$(host_init "$1")
  host_run "$1" systemctl reboot >/dev/null 2>&1 || true
  wait_gone "$init" && host_wait "$1"
}

# host_crash NAME: kill all its processes. Its disk keeps even what was not synced.
host_crash() {
  local init runner
  init=$(host_init "$1")
  runner=$(cat "$HOSTS_STATE/$1/runner" 2>/dev/null)
  # Ignore a failure, because a host that was already killed may have just ended.
  [ -z "$init" ] || kill -KILL "$init" 2>/dev/null || true
  [ -z "$init" ] || wait_gone "$init"
  [ -z "$runner" ] || wait_gone "$runner"
  rm -f "$HOSTS_STATE/$1/container" "$HOSTS_STATE/$1/runner"
}

# host_cut_power NAME: crash a host of host_use_ext4, which loses its page cache. It fails if an unsynced control file survives.
host_cut_power() {
  local image=$HOSTS_STATE/$1/image control=power-control-$EPOCHREALTIME
  [[ -e $image && -n $(host_init "$1") ]] || { echo "$1 does not run on an ext4 image" >&2; return 1; }
  host_cut "$1"
  # EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH ends all writes at one instant, so that the copy is consistent.
  python3 -IS - "/proc/$(host_init "$1")/root/$control" <<'END' || return
import fcntl, os, struct, sys
control = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT)
assert os.major(os.fstat(control).st_dev) == 7, "the root is not on a loop device"
os.write(control, b"unsynced")
fcntl.ioctl(control, 0x8004587D, struct.pack("I", 2))
END
  host_crash "$1"
  cp --sparse=always "$image" "$image.new" && mv "$image.new" "$image" || return
  host_heal "$1"

  # shellcheck disable=SC2016 # The inner shell expands them.
  unshare --mount sh -ec 'mount -o loop "$0" "$1"; ! grep -qs unsynced "$1/$2"' "$image" "$(host_disk "$1")" "$control" ||
    { echo "the disk of $1 cannot be mounted, or has kept the unsynced control file" >&2; return 1; }
}

# host_cut NAME, host_heal NAME: cut and restore its network without a link event.
host_cut() { bridge link set dev "$HOSTS_BRIDGE-$1" state 0; }
host_heal() { bridge link set dev "$HOSTS_BRIDGE-$1" state 3; }

# host_end NAME: remove it completely.
host_end() {
  local name=$1 folder=$HOSTS_STATE/$1 group
  host_crash "$name" 2>/dev/null || true
  ip link del "$HOSTS_BRIDGE-$name" 2>/dev/null || true
  ip netns del "$HOSTS_BRIDGE-$name" 2>/dev/null || true
  for group in $(host_groups "$name"); do
    [ ! -d "$group" ] || find "$group" -depth -type d -exec rmdir {} + 2>/dev/null || true
  done
  umount "$folder/root" 2>/dev/null || umount -l "$folder/root" 2>/dev/null || true
  umount "$folder" 2>/dev/null || umount -l "$folder" 2>/dev/null || true
  rmdir "$folder" 2>/dev/null || true
}

# hosts_end: remove all hosts and the bridge.
hosts_end() {
  local folder
  for folder in "$HOSTS_STATE"/*/; do
    [ ! -d "$folder" ] || host_end "$(basename "$folder")"
  done
  ip link del "$HOSTS_BRIDGE" 2>/dev/null || true
  rm -f "$HOSTS_STATE"/ready-*
  rmdir "$HOSTS_STATE" 2>/dev/null || true
}
