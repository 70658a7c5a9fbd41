# shellcheck shell=bash
# The tools of the steps of .ci/run: Debian packages, and cargo subcommands.

# has_tool NAME: whether the host has what this package or crate provides, from whatever source.
has_tool() {
  case $1 in
    acl) command -v setfacl ;;
    build-essential) command -v cc ;;
    createrepo-c) command -v createrepo_c ;;
    e2fsprogs) command -v chattr ;;
    etcd-client) test -x "${ETCDCTL:-/usr/bin/etcdctl}" ;;
    etcd-server) test -x "${OLD_ETCD:-/usr/bin/etcd}" ;;
    golang-go) command -v go ;;
    golang-github-docker-libkv-dev) test -d /usr/share/gocode/src/github.com/docker/libkv ;;
    haproxy) test -x /usr/sbin/haproxy ;;
    inotify-tools) command -v inotifywait ;;
    iproute2) command -v ip ;;
    libnss3-tools) command -v pk12util ;;
    libssl-dev) pkg-config --exists openssl ;;
    nginx-light) test -x /usr/sbin/nginx ;;
    postgresql) compgen -G '/usr/lib/postgresql/*/bin/initdb' ;;
    procps) test -x /usr/bin/pkill ;;
    python3-venv) python3 -c 'import ensurepip' ;;
    squashfs-tools) command -v mksquashfs ;;
    systemd) command -v systemd-socket-activate ;;
    systemd-container) command -v systemd-nspawn ;;
    *) command -v "$1" ;;
  esac >/dev/null 2>&1
}

# provide_tools NAME...: install the missing tools if that is allowed, or fail with their names. Crates are compiled by
# the job `tools`, unless they come from conda-forge.
# shellcheck disable=SC2154 # .ci/run sets may_install and work.
provide_tools() {
  local tool packages=() crates=() prebuilt=()
  for tool in $(printf '%s\n' build-essential "$@" | sort -u); do
    if has_tool "$tool"; then continue; fi
    case $tool in
      # Compiling these takes minutes.
      cargo-deny | mdbook) if $may_install && command -v micromamba >/dev/null; then prebuilt+=("$tool"); else crates+=("$tool"); fi ;;
      cargo-*) crates+=("$tool") ;;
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
  if [ ${#packages[@]} != 0 ]; then
    local apt=(env DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends "${packages[@]}")
    "${apt[@]}" || { apt-get update -q && "${apt[@]}"; }
  fi
  if [ ${#prebuilt[@]} != 0 ]; then
    micromamba create --quiet --yes --prefix "$work/conda" --channel conda-forge "${prebuilt[@]}"
    PATH=$PATH:$work/conda/bin
  fi
  [ ${#crates[@]} = 0 ] || start_crates "${crates[@]}"
}

# start_crates NAME...: start the job `tools`. It optimizes only the code that compresses and hashes the packages.
start_crates() {
  local crate options=()
  for crate in keccak lzma-sys sha2 zlib-rs; do
    options+=(--config "profile.dev.package.$crate.opt-level=2")
  done
  niceness=10 start_job tools cargo install --debug --locked --quiet --config profile.dev.debug-assertions=false "${options[@]}" "$@"
}
