# shellcheck shell=bash
# The steps of .ci/run, in their order. A new step is a `define` line and a function `step_NAME`.
# shellcheck disable=SC2034,SC2154 # .ci/run reads the tables, and sets `work`.

steps=()
declare -A tiers=() needs=() tools=() summary=()

# define NAME TIERS NEEDS TOOLS SUMMARY: TOOLS are names that .ci/tools.sh can provide, and NEEDS are among these words:
#
#   root                    The step runs only as root.
#   debug, tests, release   The step uses that build.
#   only-cpu                The step has no deadlines, so it can run at a low priority beside the others.
#
# A step is left out of the tier `full` only if another step of that tier runs all its tests.
define() {
  steps+=("$1")
  tiers[$1]=$2 needs[$1]=$3 tools[$1]=$4 summary[$1]=$5
}

has_need() { [[ " ${needs[$1]} " == *" $2 "* ]]; }

list_tier() {
  local name
  for name in "${steps[@]}"; do
    [[ " ${tiers[$name]} " != *" $1 "* ]] || echo "$name"
  done
}

describe_steps() {
  local name user
  for name in "${steps[@]}"; do
    user=
    ! has_need "$name" root || user=root
    printf '%-13s %-16s %-5s %s\n' "$name" "${tiers[$name]}" "$user" "${summary[$name]}"
  done
}

target=${CARGO_TARGET_DIR:-target}
debug=$target/debug
release=$target/release

host_tools='debootstrap iproute2 systemd-container curl openssl python3'
package_tools="$host_tools git rpm squashfs-tools"
fleet_tools='git git-crypt git-lfs python3 python3-venv curl openssl iproute2 strace acl e2fsprogs inotify-tools systemd procps haproxy chromium libnss3-tools'

# The step `simulation` runs these with optimization, without which they take forty and seven times as long.
seed_tests=(every_seed_holds the_bugs_of_hosts_are_caught)
rollout_tests=host::tests::simulation::
month_test=nothing_grows_in_a_month

# Trade memory for time: let rustc use transparent huge pages, and keep the pages that it has freed.
export MALLOC_CONF=thp:always,metadata_thp:always,dirty_decay_ms:-1,narenas:1

# step_build: compile what the selected steps use. Every run begins with this step, and ends if it fails.
step_build() {
  ! is_needed tests || cargo test --quiet --locked --no-run
  ! is_needed debug || cargo build --quiet --locked

  local targets=(--bins)
  ! is_selected instructions || targets+=(--example micro)
  ! is_selected simulation || targets+=(--example seeds)
  ! is_needed release || cargo build --quiet --locked --release "${targets[@]}"
}

# run_booted PROGRAMS CASE...: package the programs of a folder, and run these cases of tests/system/run.
run_booted() {
  local packages=$work/packages-${1##*/}
  [ -e "$packages" ] || counted packaging/build --formats deb,rpm,sysext --programs "$1" --output "$packages" --quick
  counted env SYSTEM_DEB="$(echo "$packages"/oxetcd_*.deb)" SYSTEM_LANES="${SYSTEM_LANES:-3}" tests/system/run "${@:2}"
}

# run_pytest PROGRAMS PATH...: the tests mostly wait, and a worker with its processes uses about a seventh of a core.
run_pytest() { counted tests/v3/run --programs "$1" --numprocesses 7 --dist loadfile --durations 10 "${@:2}"; }

define lint 'gate full' only-cpu 'git python3 python3-venv nodejs shellcheck' 'ruff, mypy, shellcheck, ESLint and tsc'
step_lint() { counted .ci/lint; }

define workflows 'gate full' only-cpu '' 'actionlint on the workflows of GitHub Actions'
step_workflows() { counted .ci/lint-workflows; }

define format 'gate full quick' only-cpu '' 'cargo fmt and clippy'
step_format() {
  cargo fmt --version >/dev/null 2>&1 || rustup component add rustfmt
  counted cargo fmt --all --check

  cargo clippy --version >/dev/null 2>&1 || rustup component add clippy
  counted cargo clippy --quiet --all-targets -- -D warnings
}

define rustdoc full only-cpu '' 'cargo doc, without warnings'
step_rustdoc() { counted env RUSTDOCFLAGS="-D warnings" cargo doc --quiet --no-deps --lib --workspace; }

define dependencies full only-cpu cargo-deny 'licenses, bans, sources and advisories'
step_dependencies() {
  counted cargo deny --log-level error check licenses bans sources
  if timeout 120 cargo deny --log-level error fetch db 2>/dev/null; then
    counted cargo deny --log-level error check advisories
  else
    counted echo "0 passed, 0 failed, 1 skipped, because the database of advisories is not reachable"
  fi
}

define simulation full 'release only-cpu' '' 'the simulations of consensus, with CI_SEEDS seeds, of rollouts, and of replaced workers'
step_simulation() {
  counted env OXETCD_SEEDS="${CI_SEEDS:-1000}" "$release/examples/seeds"

  local crate optimized=()
  for crate in fleet rollout; do optimized+=(--config "profile.dev.package.oxetcd-$crate.opt-level=2"); done
  counted env OXETCD_SEEDS=1000 cargo test --quiet --package oxetcd-rollout "${optimized[@]}" -- --include-ignored "$rollout_tests"
  counted cargo test --quiet --release --package oxetcd-server --lib -- --ignored "$month_test"
}

define unit quick '' '' 'unit tests, tidy and recorded cases'
step_unit() { counted cargo test --quiet --lib --test tidy --test scenarios; }

define test gate tests 'curl openssl' 'cargo test'
step_test() { counted cargo test --quiet --no-fail-fast; }

define test-all full 'root tests' 'strace iproute2 systemd curl openssl e2fsprogs xfsprogs' 'cargo test at full size and with the ignored tests, except the simulations'
step_test_all() {
  counted env OXETCD_SEEDS=1000 cargo test --quiet --no-fail-fast -- --include-ignored "${seed_tests[@]/#/--skip=}" "--skip=$rollout_tests" "--skip=$month_test"
}

define docs 'gate full' debug 'python3 curl openssl' 'the links, the generated reference and the commands in README.md and docs/'
step_docs() {
  counted tests/docs/links
  counted tests/docs/reference --programs "$debug"
  counted tests/docs/run --programs "$debug"
}

define boot gate 'root debug' "$package_tools" 'the package on booted hosts: a cloud-config, a hook, and a good and a bad apply'
step_boot() { run_booted "$debug" shop:deploy,hosts hooks:bursts boot: readme: cloud_init package; }

define sites gate 'root debug' "$fleet_tools" "the tests of the step \`fleet\` that tests/gate-files.txt lists"
step_sites() {
  local files
  mapfile -t files < <(grep -v '^#' tests/gate-files.txt)
  run_pytest "$debug" "${files[@]}"
}

# This step comes late, because cargo would wait for the steps in the background.
define test-site gate tests '' 'the Rust test of a site, which needs root or user namespaces'
step_test_site() {
  counted cargo test --quiet --test daemon -- --ignored --exact site::a_site_is_planned_and_applied_and_a_bad_change_is_undone
  # Cargo also succeeds if no test has that name.
  grep -q ' 1 passed' "$work/test-site.out" || counted echo "0 passed, 1 failed, because the test of a site has not passed"
}

define instructions full release 'python3 valgrind' 'instructions per request, against tests/bench/instructions.json'
step_instructions() { counted tests/bench/instructions --programs "$release"; }

define faults full release 'python3 strace' 'members under faults and load'
step_faults() { counted tests/faults/run --programs "$release"; }

define soak full 'root release' python3 'random changes on fleets of the real programs, from the seed CI_SOAK_SEED'
step_soak() { counted tests/soak/run --programs "$release" --seed "${CI_SOAK_SEED:-0}" --fleets 6 --sites 1 --seconds 150; }

define discovery full 'root release' 'iproute2 curl python3' 'discovery in network namespaces'
step_discovery() { counted env PROGRAMS="$release" tests/system/discovery -n 1 -s 3; }

define clients full release 'python3 python3-venv nodejs curl etcd-client etcd-server golang-go golang-github-docker-libkv-dev libssl-dev pkg-config' \
  'v2 clients of other projects'
step_clients() { counted env PROGRAMS="$release" tests/clients/run; }

define hooks full release 'python3 nginx-light haproxy procps' 'hooks with nginx and HAProxy'
step_hooks() { counted tests/hooks/run --programs "$release"; }

define alerts full 'root release' 'python3 curl openssl strace prometheus' 'the alerts in Prometheus'
step_alerts() { counted tests/prometheus/run "$release"; }

define console full release 'python3 chromium' 'the console in Chromium'
step_console() {
  local suite
  for suite in run v3 edits hosts changes faults alarms; do counted env PROGRAMS="$release" "tests/console/$suite"; done
}

define book full '' 'python3 chromium mdbook' 'the manual as a book, and its search in Chromium'
step_book() { counted tests/docs/book --check; }

pytest_tools="$fleet_tools postgresql prometheus faketime dnf rpm createrepo-c zsh fish"

define v3 full 'root release' "$pytest_tools" 'pytest outside tests/fleet: the v3 API with real clients and under faults'
step_v3() { run_pytest "$release" v3 faults soak; }

define fleet full 'root release' "$pytest_tools" 'pytest in tests/fleet: hooks, rollouts, sites and managed TLS'
step_fleet() { SLOW_TESTS=1 run_pytest "$release" fleet; }

define cloudinit full 'root release' "$host_tools" 'etcd-cloudinit on a booted host'
step_cloudinit() { counted tests/system/cloudinit "$release/etcd-cloudinit"; }

define lintian full release 'git rpm squashfs-tools lintian' "the packages in their published form, with the distributions' checks"
step_lintian() {
  counted packaging/build --formats deb,rpm,sysext --programs "$release" --output "$work/published"
  counted lintian --fail-on error,warning "$work"/published/{,client/}*.deb
  counted rpm -K --nosignature "$work"/published/{,client/}oxetcd-*.rpm
}

define packages full 'root release' "$package_tools chromium libnss3-tools prometheus apt-utils gpg gpg-agent e2fsprogs rsync dnf createrepo-c" \
  'the packages on booted hosts: all cases that have no step of their own'
step_packages() {
  local cases
  mapfile -t cases < <(SYSTEM_ALL=1 tests/system/run --list | grep -vxE 'stack|patroni|patroni_store|replaced_by_name|replaced_by_token|older_site|older_members|older_webapps|older_systemd|migrated_site|migrated_rpm')
  SYSTEM_ALL=1 run_booted "$release" "${cases[@]}"
}

define stack full 'root release' "$package_tools" 'the example stack on five booted hosts with Debian 13'
step_stack() { SYSTEM_TIMEOUT=1800 run_booted "$release" stack; }

define patroni full 'root release' "$package_tools" 'the guide to Patroni on booted hosts with Debian 13, under steady writes'
step_patroni() { run_booted "$release" patroni patroni_store; }

define replacement full 'root release' "$package_tools" 'the guide to replaceable hosts, in a cloud that replaces every booted host twice'
step_replacement() { SYSTEM_TIMEOUT=2400 run_booted "$release" replaced_by_name replaced_by_token; }

define upgrade full 'root release' "$package_tools strace" "rolling upgrades from the previous release's package, and migrations from 0.8.0; needs the git history"
step_upgrade() {
  local previous unserved
  previous=$(tests/system/previous-release)
  unserved=$(tests/system/previous-release 414c4dba)
  counted tests/faults/run --previous "$previous/stage/bin" --programs "$release" rolling_upgrade
  SYSTEM_PREVIOUS_DEB=$(echo "$previous"/oxetcd_*.deb) SYSTEM_UNSERVED_DEB=$(echo "$unserved"/oxetcd_*.deb) \
    run_booted "$release" migrated_site older_site older_members older_webapps migrated_rpm upgrade
}

define systemd-247 full 'root release' "$package_tools" 'a site on the oldest supported systemd'
step_systemd_247() { run_booted "$release" older_systemd; }

define debian-13 full 'root release' "$package_tools" 'the package, credentials and units on Debian 13'
step_debian_13() { HOSTS_SUITE=trixie run_booted "$release" units package protection credentials quick_start boot client; }

define arm64 full 'root release' "$package_tools gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user" 'a cross-built arm64 member under emulation'
step_arm64() { counted tests/system/arm64 --programs "$release"; }

# This step is the last one, because it moves the debug programs away.
define install full '' 'git python3' 'cargo install, and the demo after it and from the source'
step_install() {
  # `cargo install --git` must find only one package with programs, and skips hidden folders.
  counted test "$(git ls-files '*Cargo.toml' ':!*/.*' ':!src/*/*/Cargo.toml')" = Cargo.toml
  counted test "$(cargo metadata --no-deps --format-version 1 | python3 -c 'import json, sys
print(*{package["name"] for package in json.load(sys.stdin)["packages"] for target in package["targets"] if "bin" in target["kind"]})')" = oxetcd

  # Reuse the build of `cargo test`: `--debug` selects its profile, and the example ensures the same features in dependencies.
  counted cargo install --quiet --locked --path . --bins --example bare-server --debug --root "$work/installed"

  local program
  for program in etcd etcdctl etcdutl etcd-cloudinit etcd-discovery; do
    counted "$work/installed/bin/$program" --version
  done
  counted timeout 45 "$work/installed/bin/etcdctl" demo </dev/null

  # As in a fresh clone, there is no daemon beside the program that Cargo builds.
  rm -f "$debug/etcd"
  counted cargo run --quiet --locked --bin etcdctl demo </dev/null
}
