# The cases `webapps` and `older_webapps` of tests/system/run: Debian's WordPress (`blog`) and Django (`app`) both redirect `health: /`.
# They run on h2 and h3, in the site of the case `shop` with the services of tests/data/webapps. h4 has the balancer and the database.
#
# shellcheck shell=bash

webapps_base() {
  hosts_derive webapps-1 'systemctl disable apache2 nginx mariadb' \
    apache2 libapache2-mod-php wordpress mariadb-server python3-django gunicorn nginx git sudo
}

# webapps_prepare: boot and join the hosts, and commit the site.
webapps_prepare() {
  local base host
  base=$(webapps_base)
  for host in h1 h2 h3 h4 h6; do
    shop_make_host "$host" "$base"
    # The first boot would enable these units again.
    printf 'disable %s*\n' apache nginx mariadb |
      command install -D -m 644 /dev/stdin "$(host_disk "$host")/etc/systemd/system-preset/10-webapps.preset"
  done
  shop_make_laptop
  for host in h1 h2 h3 h4 h6; do host_start "$host"; done
  for host in h1 h2 h3 h4 h6; do host_wait "$host"; done

  guide h6 tutorial/init >/dev/null
  rm -r "$(shop_path services/shop)"
  cp -r tests/data/webapps/services "$(shop_path .)"
  shop_edit site.yaml 's/services: \[shop\].*/services: [blog, app]}/; s/services: \[edge\]/services: [edge, db]/'

  shop_join_by_hand
  shop_run 'git init -q -b main'
  shop_commit
}

webapps_are_balanced() {
  [ "$(host_run h6 curl -m 10 'http://h4/{,app/}?a=[1-6]' | sort -u | xargs)" = 'App on h2 App on h3 Blog on h2 Blog on h3' ]
}

webapps_start_load() {
  within 60 webapps_are_balanced
  python3 tests/system/load.py "$(host_address h4)" / /app/ >"$(site_requests)" &
  webapps_load=$!
  within 30 site_has_requests 4
}

webapps_check_no_outage() {
  within 60 webapps_are_balanced
  kill "$webapps_load"
  site_check_requests
  echo "  0 of $(wc -l <"$(site_requests)") requests failed"
}

# webapps_check_fatal_release UNIT FILE: misspell a function in the file, and check that only one host tries that release.
webapps_check_fatal_release() {
  local before
  before=$(shop_print_starts "$1" h2 h3)
  webapps_start_load

  shop_edit "$2" s/gethostname/gethostnmae/
  shop_apply_bad 'response with status 500'
  is 1 grep -cxF "$before" <<<"$(shop_print_starts "$1" h2 h3)"
  webapps_check_no_outage
}

# webapps_print_state: print when the units last started, and when the balancer's list of backends last changed.
webapps_print_state() {
  shop_print_starts apache2 h2 h3
  shop_print_starts app h2 h3
  shop_print_starts nginx h4
  shop_print_starts mariadb h4
  host_run h4 stat -c %y /etc/nginx/conf.d/shop.conf
}

case_webapps() { # optional
  webapps_prepare
  print_failure 0 shop_run 'etcdctl apply .' >"$HOSTS_STATE/h6/first-apply"
}

scenario_webapps_wordpress() { webapps_check_fatal_release apache2 services/blog/files/srv/blog/themes/plain/index.php; }

scenario_webapps_django() {
  local before setting
  setting=$(grep 'app: .*redirect to HTTPS' "$HOSTS_STATE/h6/first-apply" | grep -o 'health: {.*}') || fail "the first apply names no setting"
  before=$(shop_print_starts app h2 h3)

  shop_edit services/app/service.yaml "s|^health: .*|$setting|"
  shop_commit
  print_failure 0 shop_run 'etcdctl apply .' >/dev/null
  is "$before" shop_print_starts app h2 h3

  webapps_check_fatal_release app services/app/files/srv/app/app.py
}

case_older_webapps() { # optional
  local before host
  SYSTEM_DEB=${SYSTEM_PREVIOUS_DEB:?set it to the package of the previous release} case_webapps
  webapps_start_load
  before=$(webapps_print_state)

  for host in h2 h4 h6 h1 h3; do
    install "$host"
    within 60 shop_run 'etcdctl cluster-health; etcdctl status .'
    print_failure 0 shop_run 'etcdctl plan .; etcdctl apply .' >/dev/null
  done

  within 60 shop_run 'etcdctl status . | grep "redirect to HTTPS on h2.* h3"'
  is "$before" webapps_print_state
  webapps_check_no_outage
}
