# shellcheck shell=bash
# The tools of the steps of .ci/run: Debian packages, Node.js from conda-forge, and two programs from conda-forge or crates.io.
# shellcheck disable=SC2154 # .ci/run sets may_install and work.

# has_tool NAME: whether the host has what this package or crate provides, from whatever source.
has_tool() {
  case $1 in
    acl) command -v setfacl ;;
    apt-utils) command -v apt-ftparchive ;;
    build-essential) command -v cc ;;
    createrepo-c) command -v createrepo_c ;;
    e2fsprogs) command -v chattr ;;
    etcd-client) test -x "${ETCDCTL:-/usr/bin/etcdctl}" ;;
    etcd-server) test -x "${OLD_ETCD:-/usr/bin/etcd}" ;;
    gcc-aarch64-linux-gnu) command -v aarch64-linux-gnu-gcc ;;
    golang-go) command -v go ;;
    golang-github-docker-libkv-dev) test -d /usr/share/gocode/src/github.com/docker/libkv ;;
    haproxy) test -x /usr/sbin/haproxy ;;
    inotify-tools) command -v inotifywait ;;
    iproute2) command -v ip ;;
    libc6-dev-arm64-cross) test -e /usr/aarch64-linux-gnu/lib/libc.so ;;
    libnss3-tools) command -v pk12util ;;
    libssl-dev) pkg-config --exists openssl ;;
    nginx-light) test -x /usr/sbin/nginx ;;
    nodejs) node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' ;;
    postgresql) compgen -G '/usr/lib/postgresql/*/bin/initdb' ;;
    procps) test -x /usr/bin/pkill ;;
    python3-venv) python3 -c 'import ensurepip' ;;
    qemu-user) command -v qemu-aarch64 ;;
    squashfs-tools) command -v mksquashfs ;;
    systemd) command -v systemd-socket-activate ;;
    systemd-container) command -v systemd-nspawn ;;
    xfsprogs) command -v mkfs.xfs ;;
    *) command -v "$1" ;;
  esac >/dev/null 2>&1
}

# provide_tools NAME...: install the missing tools if that is allowed, or fail with their names.
provide_tools() {
  local tool packages=() crates=()
  for tool in $(printf '%s\n' build-essential "$@" | sort -u); do
    if has_tool "$tool"; then continue; fi
    case $tool in
      cargo-deny | mdbook) crates+=("$tool") ;;
      nodejs) install_nodejs ;;
      # Their suites install them. The earlier suites run without Debian's etcd and nginx.
      etcd-* | golang-* | nginx-light) $may_install || packages+=("$tool") ;;
      *) packages+=("$tool") ;;
    esac
  done

  if ! $may_install; then
    [ ${#packages[@]} = 0 ] || echo "missing tools; on Debian 12: apt-get install ${packages[*]}" >&2
    [ ${#crates[@]} = 0 ] || echo "missing tools: cargo install --locked ${crates[*]}" >&2
    [ -z "${packages[*]}${crates[*]}" ]
    return
  fi

  [ ${#packages[@]} = 0 ] || install_packages "${packages[@]}"
  [ ${#crates[@]} = 0 ] || install_crates "${crates[@]}"
}

install_packages() {
  local apt=(env DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends "$@")
  "${apt[@]}" || { apt-get update -q && "${apt[@]}"; }
}

# install_nodejs: use the build of conda-forge, because that of Debian 12 is too old.
install_nodejs() {
  if ! $may_install || ! command -v micromamba >/dev/null; then
    echo "missing tools: Node.js 26 or later, which --install provides if the host has micromamba" >&2
    return 1
  fi
  micromamba create --quiet --yes --prefix "$work/nodejs" --channel conda-forge 'nodejs>=26'
  PATH=$work/nodejs/bin:$PATH
}

# install_crates NAME...: prefer the builds of conda-forge, because compiling these takes minutes.
install_crates() {
  if command -v micromamba >/dev/null; then
    micromamba create --quiet --yes --prefix "$work/conda" --channel conda-forge "$@"
    PATH=$PATH:$work/conda/bin
  else
    cargo install --debug --locked "$@"
  fi
}

# select_python: prefer the distribution's Python, which is built with profile-guided optimization. Avoid a shim, such as
# pyenv's: it takes longer to start than most of our scripts take to run.
select_python() {
  local python
  for python in /usr/bin/python3 python3; do
    python=$("$python" -c 'import ensurepip, sys; assert sys.version_info >= (3, 11); print(sys.executable)' 2>/dev/null) || continue
    printf '#!/bin/sh\nexec %q "$@"\n' "$python" | install -D /dev/stdin "$work/bin/python3"
    PATH=$work/bin:$PATH
    return
  done
}
