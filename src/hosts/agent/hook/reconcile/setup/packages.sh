#!/bin/sh
# Installs a service's packages. The first argument names one of the functions at the end.
#
# dpkg and rpm must never be killed, so each transaction runs in a detached worker, which outlives this script.
# Waiting for a lock and downloading happen here, where a time limit or a stop can end them.
#
# Package names and units have no blanks, so their lists are split by the shell.
# shellcheck disable=SC2013,SC2046,SC2086,SC2317
set -uf

directory=${0%/*}
PATH=$PATH:/usr/sbin:/usr/bin:/sbin:/bin
# Use LANGUAGE for English messages, because a maintainer script may derive a default from the locale.
export PATH LANGUAGE=C DEBIAN_FRONTEND=noninteractive APT_LISTCHANGES_FRONTEND=none NEEDRESTART_SUSPEND=1 UCF_FORCE_CONFFOLD=1

# retry_if_locked COMMAND...: run the command again for as long as another process has one of its locks.
retry_if_locked() {
  while true; do
    { "$@" 2>&1; echo $? >"$directory/status"; } | tee "$directory/output"
    [ "$(cat "$directory/status")" != 0 ] || return 0
    grep -Eq 'Could not get lock|locked by another process|Failed to obtain rpm transaction lock' "$directory/output" || return 1
    sleep 2
  done
}

# detach COMMAND...: run the command in a worker, and relay its output.
detach() {
  export -p >"$directory/environment"
  rm -f "$directory/result"
  : >"$directory/log"

  if [ "$isolation" = unit ]; then
    # With KillMode=mixed, a shutdown sends SIGTERM only to the worker's shell, and then waits for the transaction.
    systemd-run --quiet --collect --unit="etcd-packages-$(date +%s%N)" --description="Installation of a site's packages" \
      --property=Type=oneshot --property=KillMode=mixed --property=TimeoutStopSec=15min --property=IgnoreSIGPIPE=no \
      /bin/sh "$0" work "$@" &
  else
    setsid --wait /bin/sh "$0" work "$@" >/dev/null 2>&1 &
  fi
  tail --lines=+1 --follow --sleep-interval=0.1 --pid=$! "$directory/log"
  [ "$(cat "$directory/result")" = 0 ]
}

list_etc() { find /etc -xdev -type f | LC_ALL=C sort; }

# list_installed [NAME...]: print NAME and VERSION of each package that dpkg has configured.
list_installed() {
  dpkg-query --show --showformat='${db:Status-Status} ${Package} ${Version}\n' "$@" 2>/dev/null |
    sed -En 's/^(installed|triggers-[a-z]+) //p'
}

has_unfinished_dpkg() {
  [ -n "$(ls /var/lib/dpkg/updates)" ] ||
    dpkg-query --show --showformat='${db:Status-Status}\n' | grep -Eq '^(half-|unpacked|triggers-)'
}

# Maintainer scripts find the systemctl in bin/ first.
run_apt() {
  dpkg_path=$PATH
  eval "$(apt-config shell dpkg_path DPkg::Path)"
  apt-get --yes --quiet --no-remove --no-install-recommends -o APT::Get::AutomaticRemove=false -o APT::Cmd::Pattern-Only=true \
    -o "DPkg::Path=$directory/bin:$dpkg_path" -o Dpkg::Use-Pty=false \
    -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold "$@"
}

configure_pending() { PATH=$directory/bin:$PATH dpkg --force-confdef --force-confold --configure --pending; }

# Finishes the packages whose scripts need their daemon, and stops the daemons again.
configure_with_daemons() {
  : >"$directory/released"
  list_held_back | xargs --no-run-if-empty systemctl start --
  configure_pending
  rm "$directory/released"
  list_held_back | xargs --no-run-if-empty systemctl stop --
}

list_held_back() { sort -u "$directory/held" | grep -vxFf "$directory/running"; }

# Records the state against which bin/systemctl tells the daemons of new packages from the others.
begin_holding() {
  rm -f "$directory/released"
  : >>"$held"
  ln -sfn "$held" "$directory/held"
  ln -sfn "$(command -v systemctl)" "$directory/systemctl"
  list_installed | cut -d' ' -f1 >"$directory/installed"
  systemctl list-units --state=active,activating,reloading --plain --no-legend --full 2>/dev/null | cut -d' ' -f1 >"$directory/running"
}

# Prints the arguments of `apt-get install`. An installed package gets its version, so that no dependency upgrades it.
select_for_apt() {
  list_installed $listed $missing >"$directory/versions"
  tr ' ' = <"$directory/versions"
  for name in $missing; do
    cut -d' ' -f1 "$directory/versions" | grep -qxF "$name" || echo "$name"
  done
}

# The index is stale or missing on a new host, and lacks a repository that an earlier service has added.
refresh_index() {
  retry_if_locked apt-get --quiet update || echo "warning: cannot refresh the package index; continuing with the present one"
}

repair_dpkg() {
  echo "finishing an earlier run of dpkg"
  retry_if_locked detach configure_pending && ! has_unfinished_dpkg && return

  # A package that was being unpacked has to be unpacked again, and others may lack their dependencies.
  refresh_index
  partial=$(dpkg-query --show --showformat='${db:Status-Eflag} ${binary:Package}\n' | sed -n 's/^reinstreq //p')
  [ -z "$partial" ] || retry_if_locked detach run_apt install --fix-broken --reinstall $partial
  retry_if_locked detach run_apt install --fix-broken
}

install_with_apt() {
  begin_holding
  ! has_unfinished_dpkg || repair_dpkg
  [ -n "$missing" ] || return 0

  refresh_index
  retry_if_locked download_with_apt || return
  retry_if_locked unpack_with_apt && return
  has_unfinished_dpkg && [ -n "$(list_held_back)" ] || return

  echo "warning: a package may need its daemon; starting" $(list_held_back) "until the installation has ended"
  retry_if_locked detach configure_with_daemons
  retry_if_locked unpack_with_apt
}

# Each attempt selects anew, because the holder of the lock may have changed the versions.
download_with_apt() { run_apt install --download-only $(select_for_apt); }
unpack_with_apt() { detach run_apt install $(select_for_apt); }

install_with_dnf() {
  [ -n "$missing" ] || return 0

  set -- --assumeyes --setopt=best=False --setopt=obsoletes=False --setopt=install_weak_deps=False
  for name in $listed; do set -- "$@" "--exclude=$name"; done
  retry_if_locked dnf "$@" --refresh install --downloadonly $missing && retry_if_locked detach dnf "$@" install $missing
}

# install apt|dnf unit|session HELD LISTED MISSING: install the MISSING packages, and leave the LISTED ones as they are.
# The file HELD collects the units that the new packages would have started.
install() {
  isolation=$2 held=$3 listed=$4 missing=$5
  if ! flock --nonblock "$directory/lock" true; then
    echo "waiting for an earlier installation, whose output is in $directory/log"
    flock "$directory/lock" true
  fi
  "install_with_$1"
}

# work COMMAND...: run a transaction, and record the files that it has added to /etc. No package manager knows the generated ones.
work() {
  trap : TERM
  exec 9>>"$directory/lock" </dev/null >"$directory/log" 2>&1
  flock 9
  # shellcheck disable=SC1091
  . "$directory/environment"
  rm "$directory/environment"

  list_etc >"$directory/etc"
  ("$@") 9>&-
  result=$?
  list_etc | LC_ALL=C comm -13 "$directory/etc" - | xargs --no-run-if-empty --delimiter='\n' md5sum >>"$directory/generated"
  echo $result >"$directory/result"
}

# release HELD UNIT...: start the units in the file HELD, except for the given ones. As in a package's script, a failure only warns.
release() {
  held=$1
  shift
  systemctl daemon-reload
  for unit in $(sort -u "$held"); do
    case " $* " in *" $unit "*) continue ;; esac
    case $(systemctl is-enabled -- "$unit" 2>/dev/null) in disabled | masked*) continue ;; esac
    systemctl start -- "$unit" || echo "warning: cannot start $unit, which a new package has brought" >&2
  done
  rm "$held"
}

"$@"
