# The steps of `etcdctl site join` on one host. They run as root.
#
# ssh.rs sends this file on standard input, followed by the variables, the name of one step, and the package.
# A step prints its facts on standard output, and the cause of a failure on standard error.
#
# shellcheck shell=sh disable=SC2154 # The caller sets the variables that each step names.
set -eu
export PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C ETCDCTL_DEFAULT_API=2
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
umask 022
cd /

kept_document=/etc/credstore/etcd.cloud-config
# Avoid /tmp, which is often mounted with noexec.
work=/var/cache/oxetcd-join

# The prefix tells a fact from the output of a login script.
fact() { printf '\noxetcd-join %s %s\n' "$1" "${2-}"; }
fail() { printf '%s\n' "$@" >&2; exit 1; }

# run PROBLEM COMMAND...: run a command with its output in files, so that a lost connection cannot end it halfway.
run() {
    problem=$1
    shift
    "$@" >"$work/out" 2>"$work/err" || fail "$problem" "$(tail -q -n 8 "$work/out" "$work/err")"
}

# Wait for the step of an interrupted run, and make an empty directory for this one.
begin() {
    [ -d /run/systemd/system ] || fail "systemd does not run on this host"
    (umask 077 && : >>/run/oxetcd-join.lock)
    exec 9</run/oxetcd-join.lock
    flock -w 600 9 || fail "another etcdctl site join has been working on this host for 10 minutes"

    trap 'rm -rf "$work"' EXIT
    trap 'exit 1' HUP INT PIPE TERM
    rm -rf "$work"
    mkdir -m 700 "$work"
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

# Each format has the same six functions. `describe` prints the package's name, version and architecture.

deb_architecture() { dpkg -s systemd >/dev/null 2>&1 && dpkg --print-architecture; }
# shellcheck disable=SC2016 # dpkg-deb expands the fields.
deb_describe() { dpkg-deb --show --showformat '${Package} ${Version} ${Architecture}\n' "$package"; }
deb_is_older() { dpkg --compare-versions "$1" lt "$2"; }
deb_unpack() { dpkg-deb --extract "$package" .; }

# Print the installed version, and `incomplete` after it if its installation was cut off.
deb_installed() {
    dpkg-query -W -f '${Version} ${db:Status-Status}\n' oxetcd 2>/dev/null |
        sed -E '/ (not-installed|config-files)$/d; s/ installed$//; s/ .*/ incomplete/'
}

deb_install() {
    # apt refuses to work until dpkg has finished an interrupted installation.
    if deb_installed | grep -q incomplete; then
        dpkg ${1:+--simulate} --force-confold --install "$package"
    else
        apt-get install ${1:+--simulate} -qq --no-remove --no-install-recommends --allow-downgrades \
            -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confold -o APT::Sandbox::User=root "$package"
    fi
}

rpm_architecture() { rpm -q systemd >/dev/null 2>&1 && uname -m; }
rpm_describe() { rpm -qp --queryformat '%{NAME} %{EVR} %{ARCH}\n' "$package"; }
rpm_is_older() { [ "$(rpm --eval "%{lua:print(rpm.vercmp('$1', '$2'))}")" = -1 ]; }
rpm_install() { rpm --upgrade ${1:+--test} --oldpackage --replacepkgs "$package"; }

rpm_unpack() {
    if command -v cpio; then rpm2cpio "$package" | cpio -id; else rpm2archive - <"$package" | tar -xz; fi
}

# An interrupted upgrade leaves two versions.
rpm_installed() { rpm -qa --queryformat '%{EVR} ' oxetcd | sed 's/ $//; s/ .*/ incomplete/'; }

# Check that the package is for this host. If it must be installed, unpack it, and set `root` to its files.
check_package() {
    architecture=$("${format}_architecture") || { fact misfit "this host does not use .$format packages"; exit; }
    receive_package
    run "the package is damaged:" "${format}_describe"
    read -r name version built_for <"$work/out"
    [ "$name" = oxetcd ] || fail "the package is $name, and not oxetcd"
    if [ "$built_for" != "$architecture" ]; then
        fact misfit "it is for the architecture $built_for, but this host has $architecture"
        exit
    fi

    installed=$("${format}_installed")
    [ "$installed" != "$version" ] || return 0
    if [ -n "$installed" ] && [ "$allows_older" = false ] && "${format}_is_older" "$version" "${installed% *}"; then
        fail "oxetcd $installed is installed, which is newer than $version; to go back, pass --allow-older"
    fi
    fact replaced "$installed"
    fact version "$version"

    root=$work/root
    mkdir "$root"
    (cd "$root" && run "cannot unpack the package in $work:" "${format}_unpack")
}

check_other_etcd() {
    if [ -e "$kept_document" ] || [ -e /var/lib/etcd/ignore-etcd ]; then return; fi

    remedy="stop that etcd and move its data away, or see docs/migrate/from-etcd.md in the manual"
    for directory in /var/lib/etcd /var/lib/etcd/*; do
        [ ! -d "$directory/member" ] || fail "$directory holds data of another etcd; $remedy"
    done
    if "$root/usr/libexec/oxetcd/other-etcd" data; then
        fail "the data-dir in this host's configuration holds data of another etcd; $remedy"
    fi
    if unit=$("$root/usr/libexec/oxetcd/other-etcd" unit); then fail "$unit runs another etcd; remove that file"; fi
}

check_installation() {
    systemd=$(systemctl --version | sed -n '1s/^systemd \([0-9]*\).*/\1/p')
    [ "$systemd" -ge 247 ] || fail "oxetcd needs systemd 247 or later, and this host has $systemd"
    for file in /usr/bin/etcd /usr/bin/etcdctl /usr/bin/etcdutl /usr/lib/systemd/system/etcd.service; do
        if [ -z "$installed" ] && [ -e "$file" ]; then fail "$file belongs to another installation of etcd; remove that first"; fi
    done

    run "the package cannot be installed:" "${format}_install" simulated
    if [ -n "$installed" ] && systemctl --quiet is-active etcd.service; then
        run "oxetcd $version refuses the options of this host:" "$root/usr/bin/etcd" -check
    fi
}

# printf is built into the shell, so the document's secret is in no command line.
apply_document() { printf %s "$document" | "${root-}/usr/bin/etcd-cloudinit" --join - "$@"; }

# Needs `is_member`.
step_inspect() {
    begin
    fact machine "$(cat /etc/machine-id) $(cat /proc/sys/kernel/random/boot_id) $(uname -n)"
    fact addresses "$(ip -o address 2>/dev/null | sed -E 's,.* inet6? ([^/ ]*).*,\1,' | tr '\n' ' ')"
    if [ -x /usr/bin/etcd-cloudinit ]; then fact installed; fi
    if [ -e "$kept_document" ]; then fact document "$(base64 -w 0 "$kept_document")"; fi

    # Ignore the standalone etcd of a fresh package. A member whose cloud-config was moved away still has the secret.
    [ -e "$kept_document" ] || [ -e /etc/credstore/etcd.peer-secret ] || return 0
    if [ "$is_member" = true ] && has_quorum; then fact quorum; fi
}

# Needs `format`, `size`, `allows_older` and `document`. An empty `format` or `document` leaves that part of the host alone.
step_check() {
    begin
    root=
    [ -z "$format" ] || check_package
    [ -x "$root/usr/bin/etcd-cloudinit" ] || fail "oxetcd is not installed; give its .deb or .rpm as an argument"
    check_other_etcd
    [ -z "$root" ] || check_installation
    [ -n "$document" ] || return 0

    run "the host cannot take the site's settings:" apply_document --dry-run
    if [ -s "$work/out" ]; then fact outdated; fi
}

# Needs `format`, `size` and `document`.
step_change() {
    begin
    if [ -n "$format" ]; then
        receive_package
        run "the installation has failed:" "${format}_install"
    fi
    [ -z "$document" ] || run "the host did not take the site's settings:" apply_document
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
