# The steps of `etcdctl site join` on one host. They run as root.
#
# ssh.rs sends this file on standard input, followed by the variables, the name of one step, and the package.
# A step prints its facts, and the cause of a failure. It must return, because the caller then confirms its end.
#
# shellcheck shell=sh disable=SC2154 # The caller sets the variables that each step names.
set -eu
export PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C ETCDCTL_DEFAULT_API=2
unset ETCDCTL_API
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
umask 022
cd /

kept_document=/etc/credstore/etcd.cloud-config

# The prefix tells a fact from the output of a login script.
fact() { printf '\noxetcd-join %s %s\n' "$1" "${2-}"; }
fail() { printf '%s\n' "$@" >&2; exit 1; }

# obstacle LINE...: report a reason for which the host cannot be joined. The check goes on, so that one run finds all of them.
obstacle() { fact obstacle "$(printf '%s\n' "$@" | base64 -w 0)"; }

# try COMMAND...: run a command with its output in files, so that a lost connection cannot end it halfway.
try() { "$@" >"$work/out" 2>"$work/err"; }
print_output() { tail -q -n 8 "$work/out" "$work/err"; }

# check PROBLEM COMMAND...: try a command, and report its failure as an obstacle.
check() {
    problem=$1
    shift
    try "$@" || { obstacle "$problem" "$(print_output)"; return 1; }
}

# Set `work` to an empty directory from which the programs of a package can run.
make_work_directory() {
    parents='/var/cache /var/lib /root'
    for parent in $parents; do
        work=$parent/oxetcd-join
        rm -rf "$work"
        mkdir -m 700 "$work" || continue
        echo '#!/bin/sh' >"$work/probe"
        chmod 700 "$work/probe"
        if "$work/probe" 2>/dev/null; then return; fi
        rm -rf "$work"
    done
    fail "the package cannot be checked, because each of these directories is mounted with noexec, or is not writable: $parents"
}

stop_listeners() { systemctl stop 'oxetcd-join-*.service'; }

# Wait for the step of an interrupted run, and make an empty directory for this one.
begin() {
    [ -d /run/systemd/system ] || fail "systemd does not run on this host"
    (umask 077 && : >>/run/oxetcd-join.lock)
    exec 9</run/oxetcd-join.lock
    flock -n 9 || fact progress "waiting up to 600 s for another etcdctl site join"
    flock -w 600 9 || fail "another etcdctl site join has been working on this host for 10 minutes"

    stop_listeners
    trap 'rm -rf "${work-}"' EXIT
    trap 'exit 1' HUP INT PIPE TERM
    make_work_directory
}

receive_package() {
    package=$work/oxetcd.$format
    cat >"$package" || fail "cannot copy the package to $work"
    [ "$(wc -c <"$package")" = "$size" ] || fail "only a part of the package has arrived"
}

# Read the root, which always exists. Every release words that response as etcdctl 0.4 does.
has_quorum() {
    timeout 5 etcdctl --peers unix:///run/etcd/client.sock get --consistent / 2>&1 | grep -q 'is a directory'
}

# Each format has the same functions. `describe` prints the package's name, version and architecture.

deb_architecture() { dpkg -s systemd >/dev/null 2>&1 && dpkg --print-architecture; }
# shellcheck disable=SC2016 # dpkg-deb expands the fields.
deb_describe() { dpkg-deb --show --showformat '${Package} ${Version} ${Architecture}\n' "$package"; }
deb_is_older() { dpkg --compare-versions "$1" lt "$2"; }
deb_unpack() { dpkg-deb --extract "$package" .; }
deb_remover() { echo apt-get remove; }

# dpkg may have recorded a file of /usr/lib under /lib.
deb_owner() { dpkg-query --search "$1" "${1#/usr}" 2>/dev/null | sed -n '/diversion /!s/[:,].*//p'; }

# Print the installed version, and `incomplete` after it if its installation was cut off.
deb_installed() {
    dpkg-query -W -f '${Version} ${db:Status-Status}\n' oxetcd 2>/dev/null |
        sed -E '/ (not-installed|config-files)$/d; s/ installed$//; s/ .*/ incomplete/'
}

# With an argument, only simulate. apt then prints the packages that it would remove.
deb_install() {
    # apt refuses to work until dpkg has finished an interrupted installation.
    if deb_installed | grep -q incomplete; then
        dpkg ${1:+--simulate} --force-confold --install "$package"
        return
    fi

    # oxetcd takes over from its client package. No other package is ever removed.
    mode=--no-remove
    if dpkg-query -W -f '${db:Status-Status}' oxetcd-client 2>/dev/null | grep -qx installed; then mode=--yes; fi
    [ -z "${1-}" ] || mode=--simulate
    apt-get install "$mode" -qq --no-install-recommends --allow-downgrades \
        -o DPkg::Lock::Timeout=0 -o Dpkg::Options::=--force-confold -o APT::Sandbox::User=root "$package"
}

rpm_architecture() { rpm -q systemd >/dev/null 2>&1 && uname -m; }
rpm_describe() { rpm -qp --queryformat '%{NAME} %{EVR} %{ARCH}\n' "$package"; }
rpm_is_older() { [ "$(rpm --eval "%{lua:print(rpm.vercmp('$1', '$2'))}")" = -1 ]; }

# With an argument, only simulate.
rpm_install() {
    simulates=${1-}
    # rpm 6 refuses an unsigned package. The operator has chosen this file, and it has arrived over SSH.
    set -- --upgrade --oldpackage --replacepkgs --nosignature "$package"
    if ! rpm -q oxetcd-client >/dev/null 2>&1; then
        rpm ${simulates:+--test} "$@"
        return
    fi

    # rpm cannot swap two packages in one transaction. So overlook the conflict with the client package, but no other
    # failed dependency, and erase that package afterwards, as dnf does.
    if rpm --test "$@" 2>&1 | grep '^[[:space:]]' | grep -v oxetcd-client >&2; then return 1; fi
    rpm ${simulates:+--test} --nodeps --replacefiles "$@" || return
    [ -n "$simulates" ] || rpm --erase oxetcd-client
}

rpm_remover() { echo dnf remove; }
rpm_owner() { if rpm -qf "$1" >/dev/null 2>&1; then rpm -qf --queryformat '%{NAME}\n' "$1"; fi; }

rpm_unpack() {
    if command -v cpio; then rpm2cpio "$package" | cpio -id; else rpm2archive - <"$package" | tar -xz; fi
}

# An interrupted upgrade leaves two versions.
rpm_installed() { rpm -qa --queryformat '%{EVR} ' oxetcd | sed 's/ $//; s/ .*/ incomplete/'; }

# Check that the package is for this host. If it must be installed, unpack it, and set `root` to its files.
check_package() {
    architecture=$("${format}_architecture") || { fact misfit "this host does not use .$format packages"; return; }
    receive_package
    check "the package is damaged:" "${format}_describe" || return 0
    read -r name version built_for <"$work/out"
    [ "$name" = oxetcd ] || { fact misfit "it is the package $name, and not oxetcd"; return; }
    if [ "$built_for" != "$architecture" ]; then
        fact misfit "it is for the architecture $built_for, but this host has $architecture"
        return
    fi
    fact fits

    installed=$("${format}_installed")
    [ "$installed" != "$version" ] || return 0
    if [ -n "$installed" ] && [ "$allows_older" = false ] && "${format}_is_older" "$version" "${installed% *}"; then
        obstacle "oxetcd $installed is installed, which is newer than $version; to go back, pass --allow-older"
    fi
    fact replaced "$installed"
    fact version "$version"

    mkdir "$work/root"
    if (cd "$work/root" && check "cannot unpack the package in $work:" "${format}_unpack"); then root=$work/root; fi
}

# Sets `has_other_data`.
check_other_etcd() {
    has_other_data=false
    if [ -e "$kept_document" ] || [ -e /var/lib/etcd/ignore-etcd ]; then return; fi

    remedy="stop that etcd and move its data away, or see docs/migrate/from-etcd.md in the manual"
    for directory in /var/lib/etcd /var/lib/etcd/*; do
        [ -d "$directory/member" ] || continue
        if grep -qsx oxetcd "$directory/member/oxetcd/defaults"; then continue; fi
        obstacle "$directory holds data of another etcd; $remedy"
        has_other_data=true
    done

    finder=$root/usr/libexec/oxetcd/other-etcd
    [ -x "$finder" ] || return 0
    if [ "$has_other_data" = false ] && "$finder" data; then
        obstacle "the data-dir in this host's configuration holds data of another etcd; $remedy"
        has_other_data=true
    fi
    if unit=$("$finder" unit); then obstacle "$unit runs another etcd; remove that file"; fi
}

# check_other_programs PACKAGE...: report these packages, and whatever else has the files of oxetcd.
check_other_programs() {
    kind=rpm
    if deb_architecture >/dev/null; then kind=deb; fi

    for file in /usr/bin/etcd /usr/bin/etcdctl /usr/bin/etcdutl /usr/lib/systemd/system/etcd.service; do
        [ -e "$file" ] || continue
        owner=$("${kind}_owner" "$file")
        [ -n "$owner" ] || obstacle "$file belongs to another installation of etcd; remove that file"
        set -- "$@" "$owner"
    done

    rivals=$(printf '%s\n' "$@" | grep -vxE '(oxetcd|oxetcd-client)?' | sort -u | paste -s -d ' ')
    [ -z "$rivals" ] || obstacle "it has packages that conflict with oxetcd; remove them with: $("${kind}_remover") $rivals"
}

check_installation() {
    systemd=$(systemctl --version | sed -n '1s/^systemd \([0-9]*\).*/\1/p')
    [ "$systemd" -ge 247 ] || obstacle "oxetcd needs systemd 247 or later, and this host has $systemd"

    check "the package cannot be installed:" "${format}_install" simulated || true
    removed=$(sed -n 's/^Remv \([^ :]*\).*/\1/p' "$work/out")
    # shellcheck disable=SC2086 # Each word is a package.
    if [ -z "$installed" ] || [ -n "$removed" ]; then check_other_programs $removed; fi

    if [ -n "$installed" ] && systemctl --quiet is-active etcd.service; then
        check "oxetcd $version refuses the options of this host:" "$root/usr/bin/etcd" -check || true
    fi

    # The package would refuse too, but only after other hosts have changed.
    guard=$root/usr/libexec/oxetcd/guard-upgrade
    if [ -n "$installed" ] && [ -x "$guard" ]; then
        check "oxetcd $version cannot take the place of the running member:" "$guard" check || true
    fi
}

# A member whose v3 port is taken would not start again.
check_v3_port() {
    holder=$(ss -Hltnp "sport = :$v3_port" 2>/dev/null | sed -n 's/.*users:(("\([^"]*\)".*/\1/p' | grep -vx etcd | head -n 1)
    [ -z "$holder" ] || obstacle "$holder listens at port $v3_port; stop that program, or choose another v3-port"
}

# Report the addresses of the clients that are connected to etcd at a port that is about to close.
list_callers() {
    fact callers "$(ss -Htnp state established "sport = :$closing_port" 2>/dev/null |
        sed -nE '/"etcd"/s/.* ([^ ]+):[0-9]+ +users:.*/\1/p' | sed -E 's/^\[(::ffff:)?(.*)\]$/\2/' | sort -u | paste -s -d ' ')"
}

# printf is built into the shell, so the document's secret is in no command line.
apply_document() {
    [ "$changes_site" = false ] || set -- "$@" --change-site
    printf %s "$document" | "${root-}/usr/bin/etcd-cloudinit" --join - "$@"
}

# Do what the next boot will do with the kept document. Status 3 means that a part is skipped, which does not stop etcd.
preview_kept_document() {
    "$root/usr/bin/etcd-cloudinit" --from-file "$kept_document" --sections coreos --detect-addresses --dry-run || [ $? = 3 ]
}

# Let etcd-cloudinit compare the document with what the host is now.
check_document() {
    if [ -n "$document" ]; then
        check "the host cannot take the site's settings:" apply_document --dry-run || return 0
        if [ -s "$work/out" ]; then fact outdated; fi
    elif [ "$keeps_document" = true ] && [ -n "$root" ]; then
        check "oxetcd $version refuses the edited cloud-config of this host:" preview_kept_document || true
    fi
}

# Install the package. Wait for a lock of the package manager here, because apt would not say that it waits.
install_package() {
    deadline=$(($(date +%s) + 300))
    announced=
    until try "${format}_install"; do
        lock=$(sed -nE 's/^(E|error|dpkg: error): (.*(Could not get lock|is locked|was locked|transaction lock).*)/\2/p' "$work/err" | head -n 1)
        if [ -z "$lock" ] || [ "$(date +%s)" -ge "$deadline" ]; then fail "the installation has failed:" "$(print_output)"; fi

        [ "$lock" = "$announced" ] || fact progress "waiting up to $((deadline - $(date +%s))) s for the package manager: $lock"
        announced=$lock
        sleep 1
    done
}

# try_port HOST PORT: report why none of the host's addresses accepts a connection. A refusal outweighs other causes.
try_port() {
    cause="the name has no address"
    for address in $(getent ahosts "$1" | sed -n 's/ *STREAM.*//p'); do
        # shellcheck disable=SC2016 # bash expands them.
        error=$(timeout "$seconds" bash -c 'exec 3<>"/dev/tcp/$0/$1"' "$address" "$2" 2>&1) && return
        [ "$cause" = "Connection refused" ] || cause=${error##*: }
    done
    fact "blocked:$1:$2" "${cause:-no connection within $seconds s}"
}

# list_listeners PORT: print the sockets that listen at a port.
list_listeners() { ss -Hltn "sport = :$1" 2>/dev/null; }

# start_listener PORT: accept and close the connections to a port, for at most two minutes.
start_listener() {
    systemd-run --quiet --collect --unit "oxetcd-join-$1" --property RuntimeMaxSec=120 --property DynamicUser=yes \
        systemd-socket-activate --accept --listen "$1" /bin/true || return 0
    for _ in $(seq 50); do
        [ -z "$(list_listeners "$1")" ] || return 0
        sleep 0.1
    done
}

# Needs `is_member`.
step_inspect() {
    begin
    fact machine "$(cat /etc/machine-id) $(cat /proc/sys/kernel/random/boot_id) $(uname -n)"
    fact addresses "$(ip -o address 2>/dev/null | sed -E 's,.* inet6? ([^/ ]*).*,\1,' | tr '\n' ' ')"
    if [ -x /usr/bin/etcd-cloudinit ]; then fact installed; fi
    if [ -e /var/lib/etcd-hooks/hooks-from.site.json ]; then fact services; fi
    if [ -e "$kept_document" ]; then fact document "$(base64 -w 0 "$kept_document")"; fi

    # Ignore the standalone etcd of a fresh package. A host whose cloud-config was moved away still has its credential.
    [ -e "$kept_document" ] || [ -e /etc/credstore/etcd.peer-secret ] || [ -e /etc/credstore/etcd.join-token ] || return 0
    fact name "$(systemctl show -P Environment etcd.service | tr ' ' '\n' | sed -n 's/^ETCD_NAME=//p')"
    if [ "$is_member" = true ] && has_quorum; then fact quorum; fi
}

# Needs `format`, `size`, `allows_older`, `document`, `keeps_document`, `changes_site`, `v3_port` and `closing_port`.
# An empty `format`, `document` or port leaves that part of the host alone.
step_check() {
    begin
    root=
    [ -z "$format" ] || check_package
    check_other_etcd
    [ -z "$v3_port" ] || check_v3_port
    [ -z "$closing_port" ] || list_callers

    if [ -n "$root" ]; then
        check_installation
    elif [ ! -x /usr/bin/etcd-cloudinit ]; then
        [ -n "$format" ] || obstacle "oxetcd is not installed; give its .deb or .rpm as an argument"
        check_other_programs
        return
    fi

    # etcd-cloudinit would only repeat the obstacle of other data.
    [ "$has_other_data" = true ] || check_document
}

# Needs `ports`. Reports those at which a server listens at every address.
step_listen() {
    begin
    command -v ss >/dev/null || return 0
    for port in $ports; do
        # Leave a free port to an etcd that is just starting.
        if [ -z "$(list_listeners "$port")" ] && [ "$(systemctl is-active etcd.service)" != activating ]; then
            start_listener "$port"
        fi
        if list_listeners "$port" | grep -qE " (\*|0\.0\.0\.0):$port "; then fact "served:$port"; fi
    done
}

step_unlisten() { stop_listeners; }

# Needs `seconds`, and `targets` with a host and a port on each line.
step_reach() {
    # Only bash can open a connection without further packages.
    command -v bash >/dev/null || return 0
    printf '%s\n' "$targets" | {
        while read -r host port; do try_port "$host" "$port" & done
        wait
    }
}

# Needs `format`, `size`, `document` and `changes_site`.
step_change() {
    begin
    if [ -n "$format" ]; then
        receive_package
        install_package
    fi
    [ -z "$document" ] || try apply_document || fail "the host did not take the site's settings:" "$(print_output)"
}

is_ready() {
    [ -z "$(systemctl show -P Job etcd.service)" ] && systemctl --quiet is-active etcd.service || return 1
    [ "$is_member" = false ] || has_quorum
}

# Needs `is_member` and `seconds`.
step_wait() {
    deadline=$(($(date +%s) + seconds))
    until is_ready; do
        if [ "$(date +%s)" -ge "$deadline" ]; then
            fail "etcd is not ready after $seconds s; it is $(systemctl is-active etcd.service): $(systemctl show -P StatusText etcd.service)" \
                "$(journalctl --quiet --unit etcd.service --output cat --lines 8)"
        fi
        sleep 1
    done
}
