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

lock_errors='Could not get lock|locked by another process|Failed to obtain rpm transaction lock'
lock_errors="$lock_errors|can't create transaction lock on .*temporarily unavailable"

# retry_if_locked COMMAND...: run the command again for as long as another process has one of its locks.
retry_if_locked() {
  while true; do
    { "$@" 2>&1; echo $? >"$directory/status"; } | tee "$directory/output"
    [ "$(cat "$directory/status")" != 0 ] || return 0
    grep -Eq "$lock_errors" "$directory/output" || return 1
    sleep 2
  done
}

# show PROPERTY,... UNIT...: print the words in these properties of the units, one on each line.
show() {
  properties=$1
  shift
  [ $# = 0 ] || systemctl show --property="$properties" -- "$@" 2>/dev/null |
    sed -En "s/^($(echo "$properties" | tr , '|'))=//p" | tr ' ' '\n' | grep .
}

# list_names UNIT...: print all names of the units, including their aliases.
list_names() {
  [ $# = 0 ] || printf '%s\n' "$@"
  show Id,Names "$@"
}

select_active() {
  for unit; do
    ! systemctl is-active --quiet -- "$unit" 2>/dev/null || printf '%s\n' "$unit"
  done
}

# work_in_unit COMMAND...: run a worker in a transient unit, and wait for its end.
work_in_unit() {
  unit=etcd-packages-$(date +%s%N).service
  # With KillMode=mixed, a shutdown sends SIGTERM only to the worker's shell, and then waits for the transaction.
  systemd-run --quiet --collect --unit="$unit" --description="Installation of a site's packages" \
    --property=Type=oneshot --property=KillMode=mixed --property=TimeoutStopSec=15min --property=IgnoreSIGPIPE=no \
    /bin/sh "$0" work "$@"

  # systemd-run also exits when systemd re-executes itself, as in an upgrade of libc. Only systemd's answer proves the unit's end.
  until [ -s "$directory/result" ]; do
    case $(systemctl show --property=ActiveState,Job "$unit" 2>/dev/null) in
      *Job=[0-9]*) ;;
      *ActiveState=inactive* | *ActiveState=failed*) break ;;
    esac
    sleep 1
  done
}

# detach COMMAND...: run the command in a worker, and relay its output.
detach() {
  export -p >"$directory/environment"
  rm -f "$directory/result"
  : >"$directory/log"

  if [ "$isolation" = unit ]; then
    work_in_unit "$@" &
  else
    setsid --wait /bin/sh "$0" work "$@" >/dev/null 2>&1 &
  fi
  tail --lines=+1 --follow --sleep-interval=0.1 --pid=$! "$directory/log"
  [ "$(cat "$directory/result")" = 0 ]
}

list_etc() { find /etc -xdev '(' -type f -o -type l ')' | LC_ALL=C sort; }

# Lists /etc before a transaction. The list of an interrupted transaction stays, because its new files are not recorded yet.
save_baseline() {
  [ ! -e "$directory/baseline" ] || return 0
  list_etc >"$directory/baseline.new" && sync "$directory/baseline.new" &&
    mv "$directory/baseline.new" "$directory/baseline" && sync "$directory"
}

# Records the files and links that /etc has gained since the baseline. No package manager knows the generated ones.
record_generated() {
  [ -e "$directory/baseline" ] || return 0
  # A file that a power cut has emptied would no longer match its digest, and so look like a manual edit.
  sync --file-system /etc
  list_etc | LC_ALL=C comm -13 "$directory/baseline" - | while IFS= read -r path; do
    if [ -L "$path" ]; then printf '%s\n' "-> $(readlink "$path")  $path"; else md5sum "$path"; fi
  done >>"$directory/generated"
  sync "$directory/generated" "$directory" && rm "$directory/baseline" && sync "$directory"
}

# list_owners PATH...: print the packages that have these files. A package may know a file by its path without /usr, or with it.
list_owners() {
  for path; do
    set -- "${path#/usr}" "/usr${path#/usr}"
    if [ "$manager" = apt ]; then
      dpkg-query --search "$@" 2>/dev/null | sed -En '/diversion /d; s/: \/.*//p' | tr -d ,
    else
      rpm -qf --queryformat 'owner %{NAME}\n' "$@" 2>/dev/null | sed -n 's/^owner //p'
    fi
  done
}

# list_daemon_packages UNIT...: print the packages whose upgrade would restart one of these units, or a part of one.
list_daemon_packages() {
  for unit in $(select_active "$@" $(show ConsistsOf "$@")); do
    owners=$(list_owners $(show FragmentPath "$unit"))
    [ -n "$owners" ] || continue

    # The program may be in another package than the unit, as with PostgreSQL. A deleted program has a second word.
    program=$(readlink "/proc/$(show MainPID "$unit")/exe")
    echo $owners $(list_owners ${program%% *})
  done
}

# list_installed [NAME...]: print NAME and VERSION of each package that dpkg has configured.
list_installed() {
  dpkg-query --show --showformat='${db:Status-Status} ${Package} ${Version}\n' "$@" 2>/dev/null |
    sed -En 's/^(installed|triggers-[a-z]+) //p'
}

has_unfinished_dpkg() {
  [ -n "$(ls /var/lib/dpkg/updates)" ] ||
    dpkg-query --show --showformat='${db:Status-Status}\n' | grep -Eq '^(half-|unpacked|triggers-)'
}

# Returns whether no configured package has or provides one of the missing names.
lacks_wanted() {
  dpkg-query --show --showformat='${db:Status-Status} ${Package}, ${Provides}\n' |
    sed -En 's/^(installed|triggers-[a-z]+) //p' | tr -d ' ' | tr , '\n' | cut -d'(' -f1 >"$directory/provided"
  printf '%s\n' $missing | grep -qvxFf "$directory/provided"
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
  echo $missing >"$directory/missing"
  ln -sfn "$held" "$directory/held"
  ln -sfn "$held.skipped" "$directory/skipped"
  ln -sfn "$(command -v systemctl)" "$directory/systemctl"
  list_installed | cut -d' ' -f1 >"$directory/installed"
  systemctl list-units --state=active,activating,reloading --plain --no-legend --full 2>/dev/null | cut -d' ' -f1 >"$directory/running"
  list_names $(select_active $own_units) >"$directory/deferred"
}

# Prints the arguments of `apt-get install`. An installed package gets its version, so that no dependency upgrades it.
select_for_apt() {
  list_installed $pinned $missing >"$directory/versions"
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

# refuse EFFECT COMMAND: say that the installation is forbidden because of this effect, and that the command would allow it.
refuse() {
  echo "error: oxetcd forbids this installation, because it would $1"
  echo "to allow that, take $missing out of \`packages\`, and run \`$2 $missing\` in \`prepare\`; the host still gets requests then"
}

# Explains a failure that only our protections have caused. apt would blame held packages, or an option that the user has not set.
explain_apt_refusal() {
  ! run_apt install --simulate $(select_for_apt) >/dev/null 2>&1 || return 0
  plan=$(run_apt install --simulate -o APT::Get::Remove=true $missing 2>/dev/null) || return 0

  removed=$(echo "$plan" | awk '$1 == "Remv" || $1 == "Purg" { print $2 }' | xargs)
  upgraded=$(echo "$plan" | awk '$1 == "Inst" && $3 ~ /^\[/ { print $2 }' | grep -xF "$(echo "$pinned" | cut -d: -f1)" | xargs)
  effect=${removed:+remove $removed}
  [ -z "$upgraded" ] || effect="${effect:+$effect and }upgrade $upgraded, which a service of this host lists or runs from"
  [ -z "$effect" ] || refuse "$effect" "apt-get install -y"
}

install_with_apt() {
  begin_holding
  ! has_unfinished_dpkg || repair_dpkg
  [ -n "$missing" ] || return 0

  refresh_index
  retry_if_locked download_with_apt || { explain_apt_refusal; return 1; }
  retry_if_locked unpack_with_apt && return
  has_unfinished_dpkg && lacks_wanted && [ -n "$(list_held_back)" ] || return

  echo "warning: a package may need its daemon; starting" $(list_held_back) "until the installation has ended"
  retry_if_locked detach configure_with_daemons
  retry_if_locked unpack_with_apt
}

# Each attempt selects anew, because the holder of the lock may have changed the versions.
download_with_apt() { run_apt install --download-only $(select_for_apt); }
unpack_with_apt() { detach run_apt install $(select_for_apt); }

# Prints the packages that dnf's last plan replaces by a package of another name. dnf has no option that forbids this.
list_obsoleted() {
  awk '/^ [^ ]/ { new = $1 }
    $1 == "replacing" && $2 != new { sub(/\.[^.]*$/, "", $2); if ($2 != new) print $2 }' "$directory/output"
}

explain_dnf_refusal() {
  excluded=$(sed -En 's/.*package ([^ ]+)-[^ -]+-[^ -]+ .*exclude filtering.*/\1/p' "$directory/output" | sort -u | grep -xF "$pinned" | xargs)
  if [ -n "$excluded" ]; then
    refuse "upgrade $excluded, which a service of this host lists or runs from" "dnf install -y"
  elif grep -q -e --allowerasing "$directory/output"; then
    refuse "remove a conflicting package" "dnf install -y --allowerasing"
  fi
}

install_with_dnf() {
  [ -n "$missing" ] || return 0

  set -- --assumeyes --setopt=best=False --setopt=obsoletes=False --setopt=install_weak_deps=False
  for name in $pinned; do set -- "$@" "--exclude=$name"; done
  retry_if_locked dnf "$@" --refresh install --downloadonly $missing || { explain_dnf_refusal; return 1; }

  obsoleted=$(list_obsoleted | xargs)
  if [ -n "$obsoleted" ]; then
    refuse "remove $obsoleted" "dnf install -y"
    return 1
  fi
  retry_if_locked detach dnf "$@" install $missing
}

# install apt|dnf unit|session HELD LISTED MISSING OWN_UNITS ALL_UNITS: install the MISSING packages.
# The LISTED packages stay as they are, and so do those of ALL_UNITS that run. The turn restarts OWN_UNITS, so no package does.
# The file HELD collects the units that the new packages would have started.
install() {
  manager=$1 isolation=$2 held=$3 missing=$5 own_units=$6
  if ! flock --nonblock "$directory/lock" true; then
    echo "waiting for an earlier installation, whose output is in $directory/log"
    flock "$directory/lock" true
  fi
  pinned=$(printf '%s\n' $4 $(list_daemon_packages $7) | sort -u)

  "install_with_$manager"
  result=$?
  # A power cut just after a transaction leaves its baseline, and nothing to do for another worker.
  record_generated
  return $result
}

# work COMMAND...: run a transaction, and record the files that it has added to /etc.
work() {
  trap : TERM
  exec 9>>"$directory/lock" </dev/null >"$directory/log" 2>&1
  flock 9
  # shellcheck disable=SC1091
  . "$directory/environment"
  rm "$directory/environment"

  save_baseline
  ("$@") 9>&-
  result=$?
  record_generated
  echo $result >"$directory/result"
}

# measure: print the sizes of the downloads and of the transactions' logs. The output alone would not show a long download,
# or the progress of another process that has the lock.
measure() {
  archives=/var/cache/apt/archives lists=/var/lib/apt/lists
  eval "$(apt-config shell archives Dir::Cache::Archives/d lists Dir::State::Lists/d 2>/dev/null)"
  du --summarize --bytes "$directory/log" "$archives" "$lists" /var/log/dpkg.log \
    /var/cache/dnf /var/cache/libdnf5 /var/log/dnf.rpm.log 2>/dev/null | cut -f1
}

# release HELD UNIT...: start the units in the file HELD, except for the given ones. A unit that would start one of those stays in the file.
# As in a package's script, a failure only warns.
release() {
  held=$1
  shift
  systemctl daemon-reload
  awaited=$(list_names "$@")
  : >"$held.new"

  for unit in $(sort -u "$held"); do
    ! list_names "$unit" | grep -qxF -- "$awaited" || continue
    if show Wants,Requires,BindsTo,Upholds,Triggers "$unit" | grep -qxF -- "$awaited"; then
      printf '%s\n' "$unit" >>"$held.new"
      continue
    fi

    case $(systemctl is-enabled -- "$unit" 2>/dev/null) in disabled | masked*) continue ;; esac
    systemctl start -- "$unit" || echo "warning: cannot start $unit, which a new package has brought" >&2
  done
  mv "$held.new" "$held"
}

"$@"
