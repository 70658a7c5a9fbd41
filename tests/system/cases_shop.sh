# The case `shop` of tests/system/run: four bare hosts follow docs/sites/tutorial.md, for the scenarios of cases_shop_*.sh.
# h1 to h3 are members, h2 and h3 backends, and h4 is the balancer. h6 is the laptop.
#
# shellcheck shell=bash

# shop_make_host HOST [BASE]: create a disk without the package, and by default without nginx.
shop_make_host() {
  local disk name
  HOSTS_BASE=${2:-$(hosts_shop_base)} host_make "$1"
  disk=$(host_disk "$1")
  rm -r "$disk/etc/credstore"
  for name in h1 h2 h3 h4 h5; do echo "$(host_address "$name") $name"; done >>"$disk/etc/hosts"
  # A retry at another backend would hide a failed request.
  echo 'proxy_next_upstream off;' | command install -D -m 644 /dev/stdin "$disk/etc/nginx/conf.d/no-retries.conf"
}

shop_make_laptop() {
  site_make_laptop h1 h2 h3 h4
  shop_equip_laptop
  shop_make_certificate
}

# shop_equip_laptop: give h6 the package, an editor that enters the members' addresses, and a sops that prints a plain file.
shop_equip_laptop() {
  local disk
  disk=$(host_disk h6)
  cp "$SYSTEM_DEB" "$disk/root/oxetcd_new.deb"

  printf '%s\n' '#!/bin/sh' "sed -i 's/10[.]0[.]0[.]/$HOSTS_NET.1/g' \"\$1\"" | command install /dev/stdin "$disk/usr/bin/editor"
  printf '%s\n' '#!/bin/sh' 'cat /root/secrets.yaml' | command install /dev/stdin "$disk/usr/bin/sops"
  printf '%s\n' silent show-error >"$disk/root/.curlrc"
  printf '%s\n' '[user]' 'name = Alice' 'email = alice@example.com' >"$disk/root/.gitconfig"
}

# shop_make_certificate: put a new certificate for h4 into the laptop's secrets.
shop_make_certificate() (
  cd "$(host_disk h6)/root" || exit
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=h4 -keyout tls_key -out tls_cert 2>/dev/null
  for secret in tls_cert tls_key; do
    echo "$secret: |"
    sed 's/^/  /' "$secret"
  done >secrets.yaml
)

shop_run() { host_run h6 bash -ec "cd ~/shop; $1"; }
shop_guide() { GUIDE_SETUP='cd shop' guide h6 "$@" >/dev/null; }
shop_commit() { shop_run 'git add -A; git commit -q --allow-empty -m Edit'; }

# shop_path NAME: print the path of a file in the checkout. The example's files have short names.
shop_path() {
  local path=$1
  case $1 in
    shop | edge) path=services/$1/service.yaml ;;
    unit) path=services/shop/files/etc/systemd/system/shop.service ;;
    page) path=services/shop/files/srv/shop/index.html.j2 ;;
    nginx) path=services/edge/files/etc/nginx/conf.d/shop.conf.j2 ;;
  esac
  echo "$(host_disk h6)/root/shop/$path"
}

shop_edit() { sed -i "$2" "$(shop_path "$1")"; }
shop_write() { command install -D -m 644 /dev/stdin "$(shop_path "$1")"; }

# shop_set SERVICE SETTING VALUE: add or replace a setting of `shop` or `edge`.
shop_set() {
  shop_edit "$1" "/^$2:/d"
  echo "$2: $3" >>"$(shop_path "$1")"
}

# shop_join HOST: join a host that has the package again.
shop_join() { shop_run "etcdctl site user-data $1 | ssh root@$1 etcd-cloudinit --join -"; }

# shop_join_by_hand: install the package and join the four hosts without `site join`.
shop_join_by_hand() {
  local host
  for host in h1 h2 h3 h4; do
    install "$host"
    print_failure 0 shop_join "$host" >/dev/null
  done
  within 60 shop_run 'etcdctl site login'
}

# shop_place GROUP hosts|services LIST: replace a list of a group. h1 opts in to the site only once a group names it.
shop_place() {
  shop_edit site.yaml "/^  $1:/s/$2: \[[^]]*\]/$2: [$3]/"
  [[ $3 != *h1* ]] || print_failure 0 shop_join h1 >/dev/null
}

# shop_apply: commit and apply the checkout, and check that the next plan is empty. It saves time by skipping the canary's hold.
shop_apply() {
  shop_set shop healthy-for 0
  shop_set edge healthy-for 0
  shop_commit
  print_failure 0 shop_run 'etcdctl apply .; etcdctl plan .' >/dev/null
}

# shop_apply_bad PATTERN...: check that the edits fail with such a message and are undone, and discard them.
shop_apply_bad() {
  local said
  said=$(print_failure 5 shop_run 'etcdctl apply .')
  says "$said" 'was undone' "$@"
  print_failure 0 shop_run 'git reset -q --hard; git clean -qfd; etcdctl plan .' >/dev/null
}

# shop_serves BALANCER HOST...: whether a balancer gets its pages from exactly these backends.
shop_serves() {
  local listed
  listed=$(sed -n 's/^ *server \(.*\):8000;/\1/p' "$(host_disk "$1")/etc/nginx/conf.d/shop.conf")
  [ "$listed" = "$(for backend in "${@:2}"; do host_address "$backend"; done)" ] || { echo "backends: $listed"; return 1; }
  [ "$(host_run h6 curl -m 3 "http://$1/?[1-6]" | sed 's/.* on //' | sort -u | xargs)" = "${*:2}" ]
}

# shop_print_starts UNIT HOST...: print when the unit last started on each host. All hosts have the same clock.
shop_print_starts() {
  local host
  for host in "${@:2}"; do print_property "$host" "$1" ExecMainStartTimestampMonotonic; done
}

shop_start_load() {
  : >"$(site_requests)"
  python3 tests/system/load.py "$(host_address h4)" >"$(site_requests)" &
  shop_load=$!
  within 30 site_has_requests 4
}

# shop_check_no_outage: stop the requests once the example's backends serve them, and check that none has failed.
shop_check_no_outage() {
  within 30 shop_serves h4 h2 h3
  within 30 site_has_requests $(($(wc -l <"$(site_requests)") + 4))
  kill "$shop_load"
  site_check_requests
  echo "  0 of $(wc -l <"$(site_requests)") requests failed"
}

# shop_count_commands PAGE/NAME...: print the number of commands in these blocks.
shop_count_commands() {
  local block
  for block; do guide_text "$block"; done | wc -l
}

shop_boot() {
  local host
  for host in h1 h2 h3 h4 h6; do shop_make_host "$host"; done
  shop_make_laptop
  for host in h1 h2 h3 h4 h6; do host_start "$host"; done
  for host in h1 h2 h3 h4 h6; do host_wait "$host"; done
}

case_shop() {
  shop_boot
  [ "$(shop_count_commands tutorial/init tutorial/join tutorial/start)" -le 7 ] || fail "the first page needs more than seven commands"
  guide h6 tutorial/init >/dev/null
  [ "$(shop_run 'cat site.yaml services/*/service.yaml' | grep -cv '^#')" -le 15 ] || fail "the example has more than 15 lines of YAML"
  shop_guide tutorial/join
  shop_guide tutorial/start
  within 30 shop_serves h4 h2 h3

  shop_run 'git init -q -b main'
  shop_commit
}
