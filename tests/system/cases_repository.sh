# Cases of tests/system/run: the signed repository of docs/start/install.md, and the dependencies of the .deb.
#
# shellcheck shell=bash

# The web server is h2. The publisher's home is beside its disk, and is removed with it.
repository_home() { echo "$HOSTS_STATE/h2/home"; }
repository_served() { echo "$(host_disk h2)/var/www/html/oxetcd"; }
repository_address() { echo "https://SERVER=http://$(host_address h2)"; }

# as_publisher COMMAND...: run a command with the publisher's home and keys.
as_publisher() (
  HOME=$(repository_home)
  export GNUPGHOME=$HOME/.gnupg
  # This home's agent would outlive the hosts.
  trap 'gpgconf --kill gpg-agent' EXIT
  "$@"
)

# publisher_guide PAGE/NAME [OLD=NEW]...: run a block in the publisher's home.
publisher_guide() { as_publisher tests/docs/block "$@" --setup cd --shell bash; }

repository_upload() { publisher_guide install/repository-upload "SERVER:=$(host_disk h2)"; }

# repository_add ARGUMENT...: run the command on the publisher's repository.
repository_add() {
  as_publisher packaging/repository --key 'oxetcd packages' --output "$(repository_home)/repository" "$@"
}

# repository_release FORMAT VERSION: package the programs under test with another version, and publish them.
repository_release() {
  local folder
  folder=$(repository_home)/next
  dpkg-deb --extract "$SYSTEM_DEB" "$folder"
  packaging/build --programs "$folder/usr/bin" --quick --formats "$1" --version "$2" --output "$folder" >/dev/null
  publisher_guide install/repository-create "target/package=$folder" >/dev/null
  rm -r "$folder"
  repository_upload
}

# alter_package FILE: overwrite some bytes in the middle of a package, and keep its size.
alter_package() { printf altered | dd of="$1" bs=1 seek=$(($(stat -c %s "$1") / 2)) conv=notrunc status=none; }

# On a host without oxetcd, cloud-init installs it by name, and a key change runs a hook.
case_repository() {
  local home disk
  home=$(repository_home) disk=$(host_disk h1)
  HOSTS_BASE=$(hosts_cloud_base)
  export HOSTS_BASE
  boot_new h2
  host_run h2 systemctl start nginx

  mkdir -m 700 "$home" "$home/.gnupg"
  ln -s "$PWD/packaging" "$home/packaging"
  publisher_guide install/repository-key "gpg=gpg --batch --passphrase ''" >/dev/null
  publisher_guide install/repository-create "target/package=$(realpath "${SYSTEM_DEB%/*}")" >/dev/null
  is $'Package: oxetcd\nPackage: oxetcd-client' sort <(grep ^Package: "$home/repository/apt/Packages")
  repository_upload

  host_make h1
  # The host cannot reach Debian's archive, and the image enables only a few of cloud-init's modules.
  rm -r "$disk/etc/apt/sources.list" "$disk/etc/credstore"
  echo 'cloud_final_modules: [package-update-upgrade-install]' >"$disk/etc/cloud/cloud.cfg.d/99-with-packages.cfg"
  publisher_guide install/user-data "$(repository_address)"
  seed h1 <"$home/user-data.yaml"
  test ! -e "$disk/usr/bin/etcd"

  HOSTS_PATIENCE=240 host_boot h1
  says "$(host_run h1 cloud-init status --wait --long)" '^status: done'
  is "$(dpkg-deb -f "$SYSTEM_DEB" Version)" print_version h1
  within 60 is_active h1 etcd-hooks
  is first host_run h1 curl -s http://127.0.0.1:7001/name
  guide h1 install/change >/dev/null
  within 20 grep -x hello "$disk/etc/motd"

  # nginx resolves /./ in a URL, but a bucket does not.
  says "$(<"$(host_disk h2)/var/log/nginx/access.log")" 'GET /oxetcd/apt/InRelease' 'GET /oxetcd/apt/oxetcd_'
  is 0 print_failure 1 grep -cE 'GET [^ ]*/\.?/' "$(host_disk h2)/var/log/nginx/access.log"
}

# apt refuses an altered index and an altered package, and then upgrades to the genuine one.
scenario_repository_upgrade() {
  local served old before
  served=$(repository_served)/apt
  old=$(print_version h1)
  before=$(print_property h1 etcd InvocationID)
  repository_release deb "${old%-1}.1"
  # The host has the source line of the manual of 0.7.0.
  host_run h1 "sed -i 's, /\$, ./,' /etc/apt/sources.list.d/oxetcd.list && grep -q ' [.]/$' /etc/apt/sources.list.d/oxetcd.list"

  sed -i 's/^Date: .*/&\nDescription: altered/' "$served/InRelease"
  says "$(print_failure 100 host_run h1 apt-get update --error-on=any)" BADSIG
  repository_upload

  alter_package "$served/oxetcd_${old%-1}.1-1_"*.deb
  says "$(print_failure 1 guide h1 install/upgrade)" 'Hash Sum mismatch'
  is "$old" print_version h1
  repository_upload

  guide h1 install/upgrade >/dev/null
  is "${old%-1}.1-1" print_version h1
  says "$(host_run h1 apt-cache madison oxetcd)" " $old "
  within 20 has_restarted h1 etcd "$before"
  within 60 is_active h1 etcd-hooks
  is hello host_run h1 etcdctl get /motd
  guide h1 install/change hello=upgraded >/dev/null
  within 20 grep -x upgraded "$(host_disk h1)/etc/motd"
}

# register_system HOST RPM: tell rpm on a Debian host that the libraries and the systemd that a package needs are there.
register_system() {
  local folder
  folder=$(host_disk "$1")/root
  {
    printf '%s\n' 'Name: systemd' 'Version: 252' 'Release: 1' 'Summary: The files of Debian' 'License: Various'
    rpm -qp --requires "$2" | grep -E '^(/|lib|ld-|rtld)' | sed 's/^/Provides: /'
    printf '%s\n' %description %files
  } >"$folder/system.spec"
  rpmbuild -bb --quiet --define "_topdir $folder" "$folder/system.spec"
  host_run "$1" 'rpm -i /root/RPMS/*/systemd-*.rpm'
}

# dnf refuses an altered package, also with an index that matches it. It installs and upgrades the genuine one.
scenario_repository_dnf() { # optional
  local served version rpm
  served=$(repository_served)/rpm
  rpm=$(echo "${SYSTEM_DEB%/*}"/oxetcd-*.rpm)
  version=$(rpm -qp --queryformat '%{VERSION}' "$rpm")
  HOSTS_BASE=$(hosts_derive dnf-1 'mkdir -p /etc/yum.repos.d' dnf rpm gpg)
  boot_new h3
  register_system h3 "$rpm"
  cp "$(repository_home)/repository/oxetcd.asc" "$(host_disk h3)/root"

  alter_package "$served/${rpm##*/}"
  says "$(print_failure 1 guide h3 install/dnf "$(repository_address)")" "checksum doesn't match"

  # Each of the two signatures suffices.
  cp "$rpm" "$served"
  createrepo_c --quiet "$served"
  host_run h3 dnf clean all >/dev/null 2>&1
  says "$(print_failure 1 host_run h3 dnf install -y oxetcd)" 'Bad GPG signature'
  says "$(print_failure 1 host_run h3 dnf install -y --setopt oxetcd.repo_gpgcheck=0 oxetcd)" 'is not signed'
  host_run h3 'test ! -e /usr/bin/etcd && dnf clean all' >/dev/null 2>&1

  repository_upload
  guide h3 install/dnf "$(repository_address)" >/dev/null
  is kept host_run h3 etcdctl set /message kept

  repository_release rpm "$version.1"
  host_run h3 dnf upgrade -y --refresh >/dev/null
  is "$version.1" host_run h3 rpm -q --queryformat '%{VERSION}' oxetcd
  within 30 is_active h3 etcd
  is kept host_run h3 etcdctl get /message
  host_end h3
}

# write_empty_deb FILE VERSION ARCHITECTURE: write a package named oxetcd that has no files.
write_empty_deb() {
  printf '%s\n' 'Package: oxetcd' "Version: $2" "Architecture: $3" 'Maintainer: test' 'Description: empty' |
    command install -D -m 644 /dev/stdin "$1.files/DEBIAN/control"
  dpkg-deb --build "$1.files" "$1" >/dev/null
}

# The command signs nothing that it should not, and a refusal leaves the repository as it is.
scenario_repository_upkeep() { # optional
  local home before
  home=$(repository_home)

  # A newer version for another architecture is no upgrade. Adding the same packages again is no error.
  write_empty_deb "$home/foreign.deb" 99-1 riscv64
  says "$(repository_add "$home/foreign.deb" "${SYSTEM_DEB%/*}" 2>&1)" oxetcd_99-1_riscv64.deb 'Leaving out .*etcd-server'
  repository_upload
  says "$(guide h1 install/upgrade)" '^0 upgraded, .* 0 not upgraded'

  before=$(cat "$home"/repository/{SHA256SUMS.asc,apt/InRelease})
  write_empty_deb "$home/rebuilt.deb" "$(print_version h1)" "$(dpkg --print-architecture)"
  says "$(print_failure 1 repository_add "$home/rebuilt.deb")" 'higher version'
  head -c 100000 "$SYSTEM_DEB" >"$home/cut.deb"
  head -c 100000 "${SYSTEM_DEB%/*}"/oxetcd-*.rpm >"$home/cut.rpm"
  says "$(print_failure 1 repository_add "$home/cut.deb")" 'cut.deb is damaged'
  says "$(print_failure 1 repository_add "$home/cut.rpm")" 'cut.rpm is damaged'
  says "$(print_failure 1 repository_add --output "$home")" 'neither empty nor a repository'

  as_publisher gpg --quiet --batch --passphrase '' --quick-generate-key 'other packages' ed25519 sign never
  says "$(print_failure 1 repository_add --key unknown)" '0 secret keys match'
  says "$(print_failure 1 repository_add --key packages)" '2 secret keys match'
  says "$(print_failure 1 repository_add --key other)" 'no valid signature'

  alter_package "$home/repository/apt/oxetcd_99-1_riscv64.deb"
  says "$(print_failure 1 repository_add)" 'were altered' riscv64
  is "$before" cat "$home"/repository/{SHA256SUMS.asc,apt/InRelease}

  rm "$home/repository/apt/oxetcd_99-1_riscv64.deb"
  repository_add >/dev/null
  is 0 print_failure 1 grep -c riscv64 "$home/repository/apt/Packages"
}

# print_fingerprint NAME: print that of a publisher's key.
print_fingerprint() { as_publisher gpg --list-keys --with-colons "=$1" | awk -F: '$1 == "fpr" { print $10; exit }'; }

# check_key_is STATUS NAME [PATTERN]...: publish with a key, and check the status and the messages. apt must accept what is published.
check_key_is() {
  local folder
  folder=$(host_disk h2)/srv/$2
  says "$(print_failure "$1" repository_add --key "=$2" --output "$folder" "$(repository_home)/empty.deb")" "${@:3}"
  if [ "$1" != 0 ]; then
    test ! -e "$folder"
    return
  fi

  echo "deb [signed-by=/srv/$2/oxetcd.asc] file:/srv/$2/apt /" >"$(host_disk h2)/etc/apt/sources.list"
  chroot "$(host_disk h2)" apt-get -qq update --error-on=any
}

# Debian 13's apt refuses these keys, although gpg signs with them.
case_repository_keys() { # optional
  local name gpg=(as_publisher gpg --quiet --batch --passphrase '') sha1=(--cert-digest-algo SHA1 --allow-weak-key-signatures)
  HOSTS_SUITE=trixie host_make h2
  mkdir -m 700 "$(repository_home)"{,/.gnupg}
  write_empty_deb "$(repository_home)/empty.deb" 1-1 all

  for name in rsa1024 dsa2048 brainpoolP256r1 secp256k1; do
    "${gpg[@]}" --quick-generate-key "$name" "$name" sign never
    check_key_is 1 "$name" "of the kind $name"
  done

  "${gpg[@]}" "${sha1[@]}" --faked-system-time 20240101T000000 --quick-generate-key old rsa2048 sign never
  check_key_is 1 old 'certified with SHA-1.*--quick-set-expire'
  "${gpg[@]}" --cert-digest-algo SHA256 --quick-set-expire "$(print_fingerprint old)" never
  check_key_is 0 old 'from February 2030'

  # Only a subkey that signs matters.
  "${gpg[@]}" "${sha1[@]}" --quick-add-key "$(print_fingerprint old)" rsa2048 encr never
  check_key_is 0 old
  "${gpg[@]}" "${sha1[@]}" --faked-system-time 20250101T000000 --quick-add-key "$(print_fingerprint old)" rsa2048 sign never
  rm -r "$(host_disk h2)/srv/old"
  check_key_is 1 old 'certified with SHA-1.*--quick-add-key'

  "${gpg[@]}" --quick-generate-key rotated ed25519 sign never
  check_key_is 0 rotated
  "${gpg[@]}" --quick-add-key "$(print_fingerprint rotated)" ed25519 sign 1y
  check_key_is 0 rotated "expires on $(date -I --date '365 days')" 'until they get the new'
}

# claim_systemd VERSION: change the version of systemd in the dpkg database of h1.
claim_systemd() {
  sed -i -e "/^Package: systemd\$/,/^\$/s/^Version: .*/Version: $1/" \
    -e '/^\(Pre-\)\?Depends:/s/ systemd ([^)]*)/ systemd/' -e '/^\(Breaks\|Conflicts\):.* systemd (<</d' \
    "$(host_disk h1)/var/lib/dpkg/status"
}

apt_on_disk() { chroot "$(host_disk h1)" apt-get -y -q --no-install-recommends "$@" 2>&1; }

check_old_systemd_is_refused() {
  claim_systemd 246.6-1
  says "$(print_failure 100 apt_on_disk install --reinstall /root/oxetcd.deb)" \
    ' 0 to remove' 'needs systemd 247 or later, and this host has 246.6-1'
  is "" chroot "$(host_disk h1)" dpkg --audit
}

# apt never removes an old systemd in favour of the standalone tools, which serve a container without systemd.
case_dependencies() { # optional
  local disk glibc
  glibc=$(dpkg-deb -f "$SYSTEM_DEB" Depends | sed 's/^libc6 (>= \([0-9.]*\)).*/\1/')
  dpkg --compare-versions "$glibc" le 2.35 || fail "Ubuntu 22.04 lacks glibc $glibc"

  host_make h1
  disk=$(host_disk h1)
  cp "$SYSTEM_DEB" "$disk/root/oxetcd.deb"
  install_debian h1 init
  # The archive of an old host has no newer systemd.
  printf 'Package: systemd\nPin: release o=Debian\nPin-Priority: -1\n' >"$disk/etc/apt/preferences.d/old"

  check_old_systemd_is_refused
  chroot "$disk" dpkg --purge --force-remove-protected init >/dev/null 2>&1
  check_old_systemd_is_refused
  test ! -e "$disk/usr/bin/etcd"

  claim_systemd 247.3-7
  says "$(apt_on_disk install /root/oxetcd.deb)" ' 0 to remove'
  chroot "$disk" etcd --version >/dev/null
  check_old_systemd_is_refused

  # The removed systemd leaves its configuration files, and its old version, in the database.
  apt_on_disk purge oxetcd >/dev/null
  apt_on_disk install systemd- systemd-standalone-sysusers systemd-standalone-tmpfiles >/dev/null
  apt_on_disk install /root/oxetcd.deb >/dev/null
  test ! -e "$disk/usr/bin/systemctl"
  is etcd chroot "$disk" id -un etcd
  chroot "$disk" etcd --version >/dev/null
}
