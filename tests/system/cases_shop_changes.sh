# Scenarios of the case `shop`: changes from the laptop, under traffic. Each leaves h2 and h3 serving the committed site.
#
# shellcheck shell=bash

# It needs the example's page, so it comes first.
scenario_shop_deploy() {
  shop_start_load
  shop_edit site.yaml s/1.3.0/1.4.0/
  shop_commit
  shop_guide tutorial/plan
  shop_guide tutorial/deploy

  is $'shop 1.4.0 on h2\nshop 1.4.0 on h3' host_run h6 curl 'http://{h2,h3}:8000/'
  shop_print_starts shop h3 h2 | sort -nc || fail "h3 was not the first"
  says "$(shop_run 'etcdctl history shop')" "$(shop_run 'git rev-parse --short HEAD')"
  shop_check_no_outage
}

# shop_check_retired UNIT HOST...: check that nothing of a service runs on these hosts, and that its files are gone.
shop_check_retired() {
  local host
  for host in "${@:2}"; do
    is 'inactive inactive' host_run "$host" "systemctl is-active $1 etcd-announce@production.$1 | xargs"
    is '' host_run "$host" find /etc/systemd/system /srv -path "*$1*" ! -type d ! -name '*.deb'
  done
}

# The service grows to three hosts, and h1 loses power. While h1 is off, a bad version and a good one follow.
scenario_shop_hosts() {
  local before no_retries=/etc/nginx/conf.d/no-retries.conf
  # Until a dead backend's announcement expires, only nginx's default retries save its requests. Each apply reloads nginx.
  host_run h4 mv "$no_retries" "$no_retries.off"
  shop_place web hosts 'h1, h2, h3'
  shop_apply
  host_crash h1
  shop_start_load
  within 60 shop_serves h4 h2 h3
  host_run h4 mv "$no_retries.off" "$no_retries"

  before=$(shop_print_starts shop h2 h3)
  shop_edit unit s/http.server/http.servr/
  shop_apply_bad 'http\.servr'
  is 1 grep -cxF "$before" <<<"$(shop_print_starts shop h2 h3)"

  shop_edit page 's/^/new /'
  shop_apply
  host_boot h1
  within 90 host_run h6 'curl http://h1:8000/ | grep ^new'
  within 60 shop_serves h4 h1 h2 h3

  shop_place web hosts 'h2, h3'
  shop_apply
  shop_check_no_outage
}

scenario_shop_certificate() {
  local before
  before=$(shop_print_starts nginx h4)
  shop_start_load
  shop_set edge secrets '[tls_cert, tls_key]'
  shop_guide balancers/certificate
  shop_edit nginx '/listen 80/a listen 443 ssl; ssl_certificate shop.crt; ssl_certificate_key shop.key;'
  shop_commit

  for _ in added rotated; do
    shop_make_certificate
    shop_guide balancers/secrets
    within 10 host_run h6 curl -f --cacert /root/tls_cert https://h4/
  done

  is $'600\n600' host_run h4 stat -c %a /etc/nginx/shop.{crt,key}
  is "$before" shop_print_starts nginx h4
  shop_check_no_outage
}

# shop_write_blog: write a second service, and put the package with its program on the backends.
shop_write_blog() {
  local host tree=$HOSTS_STATE/h6/blog
  printf '%s\n' '#!/bin/sh' 'exec python3 -m http.server --directory /srv 8001' | command install -D /dev/stdin "$tree/usr/bin/blog"
  printf '%s\n' 'Package: blog' 'Version: 1' 'Architecture: all' 'Maintainer: Test <test@example.com>' 'Description: A web service' |
    command install -D -m 644 /dev/stdin "$tree/DEBIAN/control"
  for host in h2 h3; do dpkg-deb -Zgzip --build "$tree" "$(host_disk "$host")/srv/blog.deb" >/dev/null; done

  echo '{prepare: dpkg -i /srv/blog.deb, restart: blog, port: 8001, health: /blog/, healthy-for: 0}' | shop_write services/blog/service.yaml
  sed 's,^ExecStart=.*,ExecStart=/usr/bin/blog,' "$(shop_path unit)" | shop_write services/blog/files/etc/systemd/system/blog.service
  echo news | shop_write services/blog/files/srv/blog/index.html
}

# A service arrives with its package and its route in one apply, restarts, and leaves in one apply.
scenario_shop_service() {
  local before load route=services/edge/files/etc/nginx/conf.d/blog.conf.j2 requests=$HOSTS_STATE/h6/blog-requests
  shop_start_load
  shop_write_blog
  sed 's/shop/blog/; s/listen 80/listen 81/; /443/d' "$(shop_path nginx)" | shop_write "$route"
  shop_place web services 'shop, blog'
  shop_apply
  is news host_run h6 curl http://h4:81/blog/

  before=$(shop_print_starts blog h2 h3)
  python3 tests/system/load.py "$(host_address h4):81" >"$requests" &
  load=$!
  within 30 test -s "$requests"
  print_failure 0 shop_run 'etcdctl restart blog' >/dev/null
  kill "$load"
  site_check_load "$requests"
  is 2 grep -cvxF "$before" <<<"$(shop_print_starts blog h2 h3)"

  shop_run "rm -r services/blog $route"
  shop_place web services shop
  shop_apply
  shop_check_retired blog h2 h3
  host_run h4 test ! -e /etc/nginx/conf.d/blog.conf
  host_run h2 test -x /usr/bin/blog
  within 30 shop_run '! etcdctl doctor | grep blog'
  shop_check_no_outage
}

# h2 moves from the group web to edge, and h1 takes its place. The check notes each host that gets the bad template.
scenario_shop_balancers() {
  shop_start_load
  shop_place web hosts 'h1, h3'
  shop_place edge hosts 'h2, h4'
  shop_set edge check 'nginx -t || { touch /run/bad-template; exit 1; }'
  shop_apply
  shop_check_retired shop h2
  within 30 shop_serves h2 h1 h3
  within 30 shop_serves h4 h1 h3

  shop_edit nginx s/proxy_pass/proxy_pas/
  shop_apply_bad 'unknown directive "proxy_pas"'
  is 1 grep -cx bad-template <<<"$(host_run h2 ls /run; host_run h4 ls /run)"

  # Each restart needs both balancers to follow, one of them beside its backend.
  shop_place web hosts 'h2, h3'
  shop_apply
  print_failure 0 shop_run 'etcdctl restart shop' >/dev/null
  within 30 shop_serves h2 h2 h3

  shop_place edge hosts h4
  shop_apply
  shop_check_no_outage
}

# The members lose their data, and the laptop all but the fleet's secret and the services' secrets.
scenario_shop_rebuild() {
  local host before
  [ "$(shop_count_commands backup/rebuild)" -le 5 ] || fail "the rebuild needs more than five commands"
  before=$(shop_print_starts shop h2 h3; shop_print_starts nginx h4)
  shop_start_load

  for host in h1 h2 h3; do host_run "$host" 'systemctl stop etcd && find /var/lib/etcd -mindepth 1 -delete'; done
  shop_run 'cd; mv .config/etcdctl/sites/production/fleet.secret .; rm -rf .config/etcdctl shop.git; mv shop shop.git'
  guide h6 backup/rebuild git@example.com:ops=/root >/dev/null

  print_failure 0 shop_run 'etcdctl plan .' >/dev/null
  for host in h2 h3; do within 60 host_run h4 etcdctl get "/services/production.shop/$host"; done
  shop_check_no_outage
  is "$before" echo "$(shop_print_starts shop h2 h3; shop_print_starts nginx h4)"
}
