# shellcheck shell=bash
# The steps of .ci/run, in their order. A new step is a `define` line and a function `step_NAME`.
# shellcheck disable=SC2034,SC2154 # .ci/run reads the tables, and sets `work`.

steps=()
declare -A user=() tools=() summary=()

# define NAME USER TOOLS SUMMARY: USER is `root` or `any`, and TOOLS are names that .ci/tools.sh can provide.
define() {
  steps+=("$1")
  user[$1]=$2 tools[$1]=$3 summary[$1]=$4
}

list_steps() {
  local name
  for name in "${steps[@]}"; do
    printf '%-13s %-5s %s\n' "$name" "${user[$name]/any/}" "${summary[$name]}"
  done
}

target=${CARGO_TARGET_DIR:-target}
programs=$target/release
hosts='debootstrap iproute2 systemd-container curl openssl python3'
# The example `seeds` runs these, which take forty times as long without optimization.
seed_tests=(every_seed_holds the_bugs_of_hosts_are_caught)
# The job `rollouts` runs these, which take seven times as long without optimization.
rollout_tests=host::tests::simulation::

# Trade memory for time: let rustc use transparent huge pages, and keep the pages that it has freed.
export MALLOC_CONF=thp:always,metadata_thp:always,dirty_decay_ms:-1,narenas:1

# count_build_jobs: print the number of compilers for the release build and for the debug build. A whole run has both at
# once, and compilers that share a core need more CPU time. After an earlier release build, little of that one may be left.
count_build_jobs() {
  local jobs=default
  if is_selected test-all && is_selected packages && [ ! -e "$programs/etcd" ]; then jobs=$((($(nproc) + 1) / 2)); fi
  echo "${CARGO_BUILD_JOBS:-$jobs}"
}

# start_release: start one release build of what the selected steps use, if they use any.
start_release() {
  local name targets=()
  for name in "${selected[@]}"; do
    [[ $(declare -f "step_${name//-/_}") != *await_release* ]] || targets=(--bins)
  done
  ! is_selected instructions || targets+=(--example micro)
  ! is_selected simulation || targets+=(--example seeds)
  [ ${#targets[@]} = 0 ] || niceness=0 start_job release cargo build --quiet --release --jobs "$(count_build_jobs)" "${targets[@]}"
}

await_release() {
  start_release
  await_job release
}

# run_system_tests FOLDER: run them on a copy of the packages. Its .deb has zstd, since unpacking xz on every host takes minutes in all.
run_system_tests() {
  cp -r target/package "$1"
  local deb
  deb=$(ls "$1"/oxetcd_*.deb)
  dpkg-deb --raw-extract "$deb" "$1/files"
  dpkg-deb -Zzstd -z1 --build "$1/files" "$deb" >/dev/null
  SYSTEM_DEB=$deb SYSTEM_LANES=3 exec tests/system/run
}

# start_jobs_before STEP: start the jobs of later steps that run beside this one, whether it is selected or not.
#
# Suites of real processes mostly wait, so they start early and have the normal priority. Jobs that only compute use the
# remaining CPU time. Among those, the jobs that need cargo's lock are preferred, because they cannot run side by side.
start_jobs_before() {
  if [ "$1" = test-all ]; then
    ! is_selected v3 || start_job v3-tools tests/v3/run --prepare
    ! is_selected clients || niceness=10 start_job_after release client-tools tests/clients/run --prepare
  fi
  if [ "$1" = test-all ] && is_selected simulation; then
    start_release
    start_job_after release simulation env OXETCD_SEEDS="${CI_SEEDS:-1000}" "$programs/examples/seeds"
  fi
  # The images of the booted hosts. A suite that needs one sooner waits for its lock.
  if [ "$1" = instructions ] && is_selected packages; then
    niceness=0 start_job hosts bash -ec '. tests/system/hosts.sh; hosts_base; hosts_cloud_base; hosts_shop_base; hosts_etcd_base'
  fi
  # The soak has a high priority, because a starved host would fail a good change.
  if [ "$1" = faults ] && is_selected soak; then
    await_release
    niceness=-5 start_job soak tests/soak/run --programs "$programs" --seed "${CI_SOAK_SEED:-0}" --fleets 6 --sites 1 --seconds 150
  fi
  if [ "$1" = instructions ] && is_selected format; then
    cargo clippy --version >/dev/null 2>&1 || rustup component add clippy
    niceness=10 start_job clippy cargo clippy --quiet --all-targets -- -D warnings
  fi
  if [ "$1" = instructions ] && is_selected rustdoc; then
    niceness=10 start_job_after clippy rustdoc env RUSTDOCFLAGS="-D warnings" cargo doc --quiet --no-deps --lib --workspace
  fi
  if [ "$1" = instructions ] && is_selected api; then
    niceness=10 start_job_after rustdoc api tests/api/run
  fi
  if [ "$1" = instructions ] && is_selected packages; then
    # Wait for the jobs of low priority, which would hardly advance beside the booted hosts.
    count_job v3-tools
    count_job client-tools
    await_job tools
    await_release
    niceness=0 start_job packages packaging/build --programs "$programs"
    start_job_after packages lintian sh -c 'lintian --fail-on error,warning target/package/*.deb'
  fi
  if [ "$1" = discovery ] && is_selected v3; then
    await_release
    count_job v3-tools
    # A worker and its processes use about a seventh of a core.
    niceness=0 start_job v3 tests/v3/run --programs "$programs" --numprocesses 7 --dist loadfile --durations 25
  fi
  # After the soak, whose fleets the booting hosts would starve.
  if [ "$1" = docs ] && is_selected packages; then
    await_job packages
    niceness=0 start_job_after soak system bash -ec "$(declare -f run_system_tests); run_system_tests ${work@Q}/package"
  fi
  # After the last use of the debug programs, which this moves away.
  if [ "$1" = dependencies ] && is_selected install; then
    # Reuse the build of `cargo test`: `--debug` selects its profile, and the example ensures the same features in dependencies.
    start_job install cargo install --quiet --locked --path . --bins --example bare-server --debug --root "$work/installed"
  fi
}

define lint any 'git python3 python3-venv npm shellcheck' 'ruff, mypy, shellcheck, ESLint and tsc'
step_lint() { counted .ci/lint; }

define workflows any '' 'actionlint on the workflows of GitHub Actions'
step_workflows() { counted .ci/lint-workflows; }

define unit any '' 'unit tests, tidy and recorded cases'
step_unit() { counted cargo test --quiet --lib --test tidy --test scenarios; }

define test any '' 'cargo test'
step_test() { run_cargo_test; }

define test-all root 'strace iproute2 systemd curl openssl' 'cargo test at full size and with the ignored tests, without the seeds of the simulation'
step_test_all() {
  OXETCD_SEEDS=1000 run_cargo_test --include-ignored "${seed_tests[@]/#/--skip=}" "--skip=$rollout_tests"

  local crate optimized=()
  for crate in fleet rollout; do optimized+=(--config "profile.dev.package.oxetcd-$crate.opt-level=2"); done
  niceness=10 start_job rollouts env OXETCD_SEEDS=1000 \
    cargo test --quiet --package oxetcd-rollout "${optimized[@]}" -- --include-ignored "$rollout_tests"
}

run_cargo_test() {
  # Only the compilers yield to the release build, which all later suites wait for. A starved test would miss its deadlines.
  counted nice cargo test --quiet --no-run --jobs "$(count_build_jobs)"
  counted cargo test --quiet --no-fail-fast -- "$@"
}

define instructions any 'python3 valgrind' 'instructions per request, against tests/bench/instructions.json'
step_instructions() {
  await_release
  counted tests/bench/instructions --programs "$programs"
}

define faults any 'python3 strace' 'members under faults and load'
step_faults() {
  await_release
  counted tests/faults/run --programs "$programs"
}

define discovery root 'iproute2 curl python3' 'discovery in network namespaces'
step_discovery() {
  await_release
  counted env PROGRAMS="$programs" tests/system/discovery -n 1 -s 3
}

define clients any 'python3 python3-venv npm curl etcd-client etcd-server golang-go golang-github-docker-libkv-dev libssl-dev pkg-config' \
  'v2 clients of other projects'
step_clients() {
  count_job client-tools
  await_release
  counted env PROGRAMS="$programs" tests/clients/run
}

define docs any 'python3 curl openssl' 'the links, the generated reference and the commands in README.md and docs/'
step_docs() {
  counted tests/docs/links
  await_release
  counted tests/docs/reference --programs "$programs"
  counted tests/docs/run --programs "$programs"
}

define hooks any 'python3 nginx-light haproxy procps' 'hooks with nginx and HAProxy'
step_hooks() {
  await_release
  counted tests/hooks/run --programs "$programs"
}

define alerts root 'python3 curl openssl strace prometheus' 'the alerts in Prometheus'
step_alerts() {
  await_release
  counted tests/prometheus/run "$programs"
}

define console any 'python3 chromium' 'the console in Chromium'
step_console() {
  local suite network=()
  await_release
  # Chromium cancels its requests whenever another suite adds a network interface.
  if is_selected v3 || is_selected packages; then network=(unshare --net sh -c 'ip link set lo up && exec "$@"' -); fi
  for suite in run v3 hosts; do counted "${network[@]}" env PROGRAMS="$programs" "tests/console/$suite"; done
}

define book any 'python3 chromium mdbook' 'the manual as a book, and its search in Chromium'
step_book() {
  await_job tools
  counted tests/docs/book --check
}

# The steps from here on wait for jobs of low priority, so a new suite belongs above.
define format any '' 'cargo fmt and clippy'
step_format() {
  cargo fmt --version >/dev/null 2>&1 || rustup component add rustfmt
  counted cargo fmt --all --check
  count_job clippy
}

define rustdoc any '' 'cargo doc, without warnings'
step_rustdoc() { count_job rustdoc; }

define api any 'git python3' 'the public Rust items against those of the releases; needs the git history'
step_api() { count_job api; }

# It calls cargo, so it runs after the jobs `clippy`, `rustdoc` and `api`, which hold cargo's lock.
define cloudinit root "$hosts" 'etcd-cloudinit on a booted host'
step_cloudinit() {
  await_release
  counted tests/system/cloudinit "$programs/etcd-cloudinit"
}

define dependencies any cargo-deny 'licenses, bans, sources and advisories'
step_dependencies() {
  await_job tools
  counted cargo deny --log-level error check licenses bans sources
  if timeout 120 cargo deny --log-level error fetch db 2>/dev/null; then
    cargo deny --log-level error check advisories
  else
    echo "skipped: the database of advisories is not reachable"
    skipped=$((skipped + 1))
  fi
}

define v3 root 'git python3 python3-venv openssl iproute2 strace haproxy postgresql prometheus acl e2fsprogs inotify-tools faketime chromium libnss3-tools dnf rpm createrepo-c' \
  'the pytest suites: v3 with real clients and under faults, and fleets'
step_v3() {
  await_release
  count_job v3
}

define packages root "$hosts git lintian rpm squashfs-tools cargo-deb cargo-generate-rpm chromium libnss3-tools prometheus" \
  'the packages, on booted hosts'
step_packages() {
  await_release
  await_job hosts
  counted rpm -K --nosignature target/package/oxetcd-*.rpm
  count_job system
  count_job lintian
}

define soak root python3 'random changes on fleets of the real programs, from the seed CI_SOAK_SEED'
step_soak() {
  await_release
  count_job soak
}

define simulation any '' 'the simulated cluster, with CI_SEEDS seeds'
step_simulation() {
  await_release
  count_job simulation
}

define install any 'git python3' 'cargo install'
step_install() {
  local program
  # `cargo install --git` must find only one package with programs, and skips hidden folders.
  counted test "$(git ls-files '*Cargo.toml' ':!*/.*' ':!src/*/*/Cargo.toml')" = Cargo.toml
  counted test "$(cargo metadata --no-deps --format-version 1 | python3 -c 'import json, sys
print(*{package["name"] for package in json.load(sys.stdin)["packages"] for target in package["targets"] if "bin" in target["kind"]})')" = oxetcd
  await_job install
  for program in etcd etcdctl etcdutl etcd-cloudinit etcd-discovery; do
    counted "$work/installed/bin/$program" --version
  done
}
