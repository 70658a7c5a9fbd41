# The case `power` of tests/system/run: power cuts that lose the page cache, with the `prepare` of docs/sites/tutorial.md.
# h1 is the only member, h2 is a worker, and both run the service. h6 is the laptop, and serves the releases.
#
#   POWER_CUTS=5  POWER_SEED=1   the number of cuts in the scenario `seeded`, and the seed of their hosts and moments
#
# shellcheck shell=bash

# power_publish: make the next release, name it in the site, and print its version.
power_publish() {
  local releases version part
  releases=$(host_disk h6)/srv/releases
  mkdir -p "$releases"
  version=$(($(find "$releases" -name '*.tar.gz' | wc -l) + 1))

  mkdir "$releases/$version"
  echo "$version" >"$releases/$version/index.html"
  for part in 1 2 3 4; do head -c 300000 /dev/urandom >"$releases/$version/part$part"; done
  tar -czf "$releases/shop-$version.tar.gz" -C "$releases/$version" .
  shop_edit site.yaml "s/version: [0-9]*/version: $version/"
  echo "$version"
}

# power_serves HOST [VERSION]: whether the host serves every byte of this release, or else of any one release.
power_serves() {
  local url version
  url=http://$(host_address "$1"):8000
  version=$(host_run h6 curl -f -m 5 "$url/index.html") || return
  [[ -n $version && $version = "${2:-$version}" ]] || { echo "$1 serves the version '$version'"; return 1; }
  host_run h6 curl -f -m 5 "$url/part[1-4]" | cmp - <(cat "$(host_disk h6)/srv/releases/$version"/part?)
}

# power_check_applied HOST VERSION: check the effects of all three commands.
power_check_applied() {
  within 60 power_serves "$1" "$2"
  is "$2 $2" host_run "$1" "cat /srv/before-$2 /srv/after-$2 | xargs"
}

# power_write_service: write the service with the guide's recipe.
power_write_service() {
  {
    printf '%s\n' 'restart: shop' 'port: 8000' 'health: /index.html' 'healthy-for: 1' \
      'before-start: echo {{ version }} >/srv/before-{{ version }}' 'after-start: echo {{ version }} >/srv/after-{{ version }}'
    sed -n '/^prepare: |/,/^```/p' docs/sites/tutorial.md | sed "\$d; s,https://example.com,http://$(host_address h6),"
  } | shop_write shop
}

case_power() { # optional
  local host
  for host in h1 h2 h6; do shop_make_host "$host"; done
  for host in h1 h2; do host_use_ext4 "$host"; done
  for host in h1 h2 h6; do host_start "$host"; done
  for host in h1 h2 h6; do
    host_wait "$host"
    print_failure 0 host_run "$host" 'cat >/root/oxetcd.deb && dpkg -i /root/oxetcd.deb' <"$SYSTEM_DEB" >/dev/null
  done

  host_run h6 'systemctl stop etcd; echo silent >~/.curlrc; etcdctl init /root/shop' >/dev/null
  printf '%s\n' 'name: production' "members: {h1: $(host_address h1)}" \
    'groups: {web: {hosts: [h1, h2], services: [shop], vars: {version: 0}}}' | shop_write site.yaml
  shop_run 'rm -r services/edge services/shop/files/srv'
  shop_edit unit 's,/srv/shop,/opt/shop/{{ version }},'
  mv "$(shop_path unit)" "$(shop_path unit).j2"
  power_write_service
  power_publish >/dev/null
  host_run h6 systemd-run --quiet python3 -m http.server --directory /srv/releases 80

  for host in h1 h2; do
    shop_run "etcdctl site user-data $host" | print_failure 0 host_run "$host" etcd-cloudinit --join - >/dev/null
  done
  print_failure 0 shop_run 'etcdctl site login; etcdctl apply .' >/dev/null
}

# Without the recipe's own sync, only the host's sync protects the release.
scenario_power_after_success() {
  local version
  version=$(power_publish)
  shop_edit shop '/^  sync /d'
  print_failure 0 shop_run 'etcdctl apply . --first h1' >/dev/null

  host_cut_power h2
  host_boot h2
  power_check_applied h2 "$version"
  within 60 shop_run 'etcdctl status .'
}

# power_wait_for HOST MOMENT VERSION: wait until the host has got so far with that version.
power_wait_for() {
  local root end=$((SECONDS + 120))
  root=/proc/$(host_init "$1")/root
  while [ $SECONDS -lt $end ]; do
    case $2 in
      download) [[ -e $root/opt/shop/$3.new || -e $root/opt/shop/$3 ]] ;;
      rename) [ -e "$root/opt/shop/$3" ] ;;
      files) grep -q "/opt/shop/$3 " "$root/etc/systemd/system/shop.service" ;;
      restart) [ -e "$root/srv/after-$3" ] ;;
      success) [ -e "$HOSTS_STATE/h6/applied-$3" ] ;;
    esac && return
    sleep 0.03
  done
  fail "$1 has not reached the moment '$2': $(cat "$HOSTS_STATE/h6/apply")"
}

scenario_power_seeded() {
  local moments=(download rename files restart success) cut host moment delay_ms version applying status
  power_write_service
  RANDOM=${POWER_SEED:-1}

  for ((cut = 0; cut < ${POWER_CUTS:-5}; cut++)); do
    # Most delays are short, because most steps are.
    host=h$((1 + RANDOM % 2)) moment=${moments[cut % 5]} delay_ms=$((RANDOM % (64 << RANDOM % 7)))
    version=$(power_publish)
    { shop_run 'etcdctl apply .' && touch "$HOSTS_STATE/h6/applied-$version"; } >"$HOSTS_STATE/h6/apply" 2>&1 &
    applying=$!

    power_wait_for "$host" "$moment" "$version"
    sleep "${delay_ms}e-3"
    echo "  cut $((cut + 1)): $host, $delay_ms ms after the $moment"
    host_cut_power "$host"
    host_boot "$host"
    within 60 power_serves "$host"
    [ "$moment" != success ] || power_check_applied "$host" "$version"

    status=0
    wait "$applying" || status=$?
    [ "$status" = 0 ] || echo "    the interrupted apply has exited with $status: $(tail -n 3 "$HOSTS_STATE/h6/apply")"
    within 60 is_active "$host" etcd-hooks
    print_failure 0 shop_run 'etcdctl apply .' >/dev/null
    for host in h1 h2; do power_check_applied "$host" "$version"; done
  done
}
