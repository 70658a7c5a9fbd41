# The case `commands` of tests/system/run: each command of commands.txt meets each kind of host, under traffic.
#
# The site `production` has the members h1 to h3, its balancer on h1, and backends on h2 and on the worker h4. h5 is the only
# member of the site `other`, h7 a plain member, h8 runs Debian's etcd, and h9 has just got the package. h6 is the laptop.
#
# shellcheck shell=bash

# commands_write HOST PATH: write stdin to an executable file of a host.
commands_write() { command install -D /dev/stdin "$(host_disk "$1")$2"; }

commands_make_disks() {
  local host disk name
  for host in h1 h2 h3 h4 h5 h6 h7 h9; do HOSTS_BASE=$(hosts_shop_base) install_on_disk "$host"; done
  HOSTS_BASE=$(hosts_etcd_base) host_make h8
  cp "$SYSTEM_DEB" "$(host_disk h8)/root/oxetcd.deb"
  dpkg-deb --extract "$SYSTEM_DEB" "$(host_disk h8)/opt/oxetcd"

  for host in h{1..9}; do
    disk=$(host_disk "$host")
    rm -r "$disk/etc/credstore"
    for name in h{1..9}; do echo "$(host_address "$name") $name spare-$name"; done >>"$disk/etc/hosts"
  done
  # A retry at another backend would hide a failed request.
  echo 'proxy_next_upstream off;' | commands_write h1 /etc/nginx/conf.d/no-retries.conf
  site_make_laptop h1 h2 h3 h4 h5 h7 h8 h9
}

# commands_start_site NAME: create a site from the example, with the members and the groups on stdin.
commands_start_site() {
  host_run h6 "cd /root; etcdctl init $1 --name $1; cd $1; sed -i '/^members:/,\$d' site.yaml; cat >>site.yaml" >/dev/null
  host_run h6 "cd /root/$1; echo 'healthy-for: 0' | tee -a services/*/service.yaml" >/dev/null
  print_failure 0 host_run h6 "cd /root/$1 && etcdctl site join && etcdctl apply" >/dev/null
}

# The hook of the plain member renders the page of its web server, and would remove that page if the hook were removed.
commands_start_plain() {
  print_failure 0 host_run h7 'etcdctl set /app/page hello && etcd-cloudinit --join -' >/dev/null <<'END'
#cloud-config
coreos:
  etcd:
    name: h7
    addr: $private_ipv4:4001
    peer-addr: $private_ipv4:7001
  units:
    - name: app.service
      command: start
      content: |
        [Service]
        ExecStart=/usr/bin/python3 -m http.server --directory /srv 8000
  exec-watch:
    - name: page
      key: /app
      prune: true
      templates: [{dest: /srv/page, inline: "{{ get('/app/page') }}"}]
END
  within 60 host_run h7 curl -f http://127.0.0.1:8000/page
  host_run h7 ETCDCTL_API=2 etcdctl snapshot save /root/backup.snap >/dev/null
}

# commands_equip HOST CHECK: give a host the files that commands.txt describes, and the script /root/check, which passes while
# its etcd has its keys and its cluster.
commands_equip() {
  local name
  printf '#!/bin/sh -e\n%s\n' "$2" | commands_write "$1" /root/check
  within 60 host_run "$1" /root/check

  commands_write "$1" /usr/bin/briefly <<'END'
#!/bin/bash
coproc { exec "$@" 2>&1; }
daemon=$COPROC_PID
exec 3<&"${COPROC[0]}"
while read -r line; do
  echo "$line"
  if [[ $line =~ serving|wrote|retrying|starting\ again ]]; then kill "$daemon"; fi
done <&3
wait "$daemon"
END

  [ "$1" = h7 ] || cp "$(host_disk h7)/root/backup.snap" "$(host_disk "$1")/root"
  for name in page shop; do
    echo "{key: /draft, prune: true, templates: [{dest: /root/$name.out, inline: draft}]}" | commands_write "$1" "/root/draft/$name.yaml"
  done
  host_run "$1" "cd /root; PATH=/opt/oxetcd/usr/bin:\$PATH etcdctl init site" >/dev/null
  sed -i "/^members:/s/{.*/{$1: $(host_address "$1")}/; s/\[h4\]/[spare]/; s/h2, h3/$1/" "$(host_disk "$1")/root/site/site.yaml"
}

case_commands() { # optional
  local host kept='etcdctl set /kept yes --swap-with-value yes'
  commands_make_disks
  for host in h{1..9}; do host_start "$host"; done
  for host in h{1..9}; do host_wait "$host"; done

  commands_start_plain
  commands_start_site production <<END
members: {h1: $(host_address h1), h2: $(host_address h2), h3: $(host_address h3)}
groups:
  web: {hosts: [h2, h4], services: [shop], vars: {version: 1.3.0}}
  edge: {hosts: [h1], services: [edge]}
END
  commands_start_site other <<END
members: {h5: $(host_address h5)}
groups:
  web: {hosts: [h5], services: [shop], vars: {version: 1.3.0}}
  edge: {hosts: [], services: [edge]}
END

  for host in h2 h5 h7; do host_run "$host" etcdctl set /kept yes >/dev/null; done
  within 60 host_run h8 etcdctl put /kept yes
  commands_equip h9 'etcdctl ls /'
  commands_equip h7 "$kept"
  commands_equip h2 "$kept; systemctl show -P StatusText etcd | grep -E '(leader|one) of 3,'"
  commands_equip h4 'etcdctl ls /sites/production/hooks'
  commands_equip h5 "$kept"
  commands_equip h8 '/usr/bin/etcdctl get /kept | grep yes'
}

scenario_commands_table() {
  local target
  within 60 curl -f --noproxy '*' "http://$(host_address h1)/"
  python3 tests/system/load.py "$(host_address h1)" >"$HOSTS_STATE/h1/requests" &
  python3 tests/system/load.py "$(host_address h5):8000" >"$HOSTS_STATE/h5/requests" &
  python3 tests/system/load.py "$(host_address h7):8000" /page >"$HOSTS_STATE/h7/requests" &

  python3 tests/system/commands.py "${COMMANDS_ONLY-}"

  for target in h1 h5 h7; do site_check_load "$HOSTS_STATE/$target/requests"; done
  echo "  0 of $(cat "$HOSTS_STATE"/h[157]/requests | wc -l) requests failed"
}
