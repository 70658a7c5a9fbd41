# The case `files` of tests/system/run: hosts have exactly the files that git names. sudo, nginx, dpkg and systemd are the judges.
# It boots the hosts of cloud-config/fleet.md with their packaged units: the member h1, and the workers h4 and h5.
#
# shellcheck shell=bash

files_checkout() { echo "$(host_disk h1)/root/checkout"; }
files_write() { command install -D -m 644 /dev/stdin "$(files_checkout)/$1"; }

# files_apply STATUS: apply all hooks and data of the checkout, check the exit status, and print the output.
files_apply() {
  local hook
  {
    printf '%s\n' 'keys:' '  /system/workers:' '    data: !dir data' '  /hooks/workers:'
    for hook in "$(files_checkout)"/hooks/*; do echo "    ${hook##*/}: !file hooks/${hook##*/}"; done
  } | files_write site.yaml
  print_failure "$1" host_run h1 etcdctl apply /root/checkout/site.yaml --wait --undo-on-failure --timeout 180s
}

files_undo() {
  local change
  change=$(host_run h1 etcdctl -o json history | python3 -c 'import json, sys; print(json.load(sys.stdin)["changes"][0]["id"])')
  print_failure 0 host_run h1 etcdctl undo "$change" --wait --timeout 180s >/dev/null
}

# files_expect OUTPUT COMMANDS: check the output of commands on both workers.
files_expect() {
  local host
  for host in h4 h5; do is "$1" host_run "$host" "$2"; done
}

# files_write_access [NAME PROGRAM PORT]: write two hooks. In files of this name, they let `deploy` run a program, and nginx serve a port.
files_write_access() {
  local rule='' site=''
  rm -rf "$(files_checkout)"/data/{sudo,nginx}
  if [ $# != 0 ]; then
    echo "deploy ALL=(root) NOPASSWD: /usr/bin/$2" | files_write "data/sudo/$1"
    echo "server { listen $3; return 200 '$1 '; }" | files_write "data/nginx/$1"
    rule="{dest: /etc/sudoers.d/$1, copy: /system/workers/data/sudo/$1, mode: '0440'}"
    site="
  - {dest: /etc/nginx/sites-available/$1, copy: /system/workers/data/nginx/$1}
  - {dest: /etc/nginx/sites-enabled/$1, link: ../sites-available/$1}"
  fi

  files_write hooks/sudo <<END
key: /system/workers/data/sudo
files: [$rule]
prune: true
check: visudo -c
END
  files_write hooks/nginx <<END
key: /system/workers/data/nginx
files:
  - {dest: /etc/nginx/sites-enabled/default, absent: true}$site
prune: true
check: nginx -t
command: systemctl reload nginx
services: []
on-failure: rollback
rollout: {at-once: 1}
END
}

# files_expect_access [NAME PROGRAM]: check that only this site responds, that sudo allows only this program, and that Debian's files remain.
files_expect_access() {
  # shellcheck disable=SC2016 # Expanded on the host.
  files_expect "${2-}" 'for program in id whoami; do runuser -u deploy -- sudo -n $program >/dev/null 2>&1 && echo $program; done; true'
  files_expect "README${1:+ $1}" 'ls -A /etc/sudoers.d | xargs'
  files_expect "default${1:+ $1}" 'ls -A /etc/nginx/sites-available | xargs'
  files_expect "${1-}" 'ls -A /etc/nginx/sites-enabled'

  # After a reload, nginx's old workers still accept connections for a moment.
  local host
  for host in h4 h5; do within 10 files_serves "$host" "${1-}"; done
}

files_serves() { [ "$(host_run "$1" curl -s -m 5 'http://127.0.0.1:{80,8001,8002}/' | tee /dev/stderr)" = "${2:+$2 }" ]; }

case_files() {
  local host commands
  commands="sed -i -E '/peers: .*:7001|cluster-size/d; s/(peers: [^,]*),.*/\\1]/' fleet-*.yaml"
  commands+=$'\n'$(guide_text example/secret)$'\n'$(guide_text example/user-data)
  fleet_make_disks "$commands" member member member worker worker
  for host in h4 h5; do
    systemctl --root "$(host_disk "$host")" enable --quiet nginx 2>/dev/null
    chroot "$(host_disk "$host")" useradd deploy
  done
  for host in h1 h4 h5; do host_start "$host"; done
  for host in h4 h5; do
    within 240 host_run h1 "etcdctl host show $host | grep /hooks/"
    within 60 host_run "$host" curl -fsS http://127.0.0.1/
  done

  echo 'The content of the files.' | files_write data/README
  files_write_access
  files_apply 0 >/dev/null
  files_expect_access
}

scenario_files_access() {
  files_write_access first id 8001
  files_apply 0 >/dev/null
  files_expect_access first id

  # Rename both files, and undo that.
  files_write_access second whoami 8002
  files_apply 0 >/dev/null
  files_expect_access second whoami
  files_undo
  files_expect_access first id

  # sshd has this port, so nginx rejects the reload. The automatic undo must also take back the good sudoers file.
  files_write_access third whoami 22
  says "$(files_apply 5)" 'was undone' 'Address already in use'
  files_expect_access first id

  # Revert to the commit without the files.
  files_write_access
  files_apply 0 >/dev/null
  files_expect_access
}

# files_write_script_hook PATH: write a hook that copies data/script/tidy to this path.
files_write_script_hook() {
  files_write hooks/script <<END
key: /system/workers/data/script
files: [{dest: $1, copy: /system/workers/data/script/tidy, mode: '0755'}]
prune: true
END
}

scenario_files_destinations() {
  local host path script
  script=$(files_checkout)/data/script/tidy
  # shellcheck disable=SC2016 # A template would take `{#` for the start of a comment.
  printf '%s\n' '#!/bin/bash' 'old=(a b); echo "${#old[@]}"' | files_write data/script/tidy
  for host in h4 h5; do
    for path in /usr/sbin /usr/local/sbin; do command install "$script" "$(host_disk "$host")$path"; done
  done

  # The file already has this content, so only its first edit would need a write.
  files_write_script_hook /usr/sbin/tidy
  says "$(files_apply 0)" "/usr/sbin/tidy.*ProtectSystem"

  files_write_script_hook /usr/local/sbin/tidy
  files_apply 0 >/dev/null
  sed -i 's/a b/a b c/' "$script"
  files_apply 0 >/dev/null
  files_expect 3 /usr/local/sbin/tidy

  # The file existed before the hook, so it outlasts the hook.
  rm -r "$(files_checkout)"/{hooks,data}/script
  files_apply 0 >/dev/null
  files_expect 3 /usr/local/sbin/tidy
  files_expect 2 /usr/sbin/tidy
}

# files_make_package: put shop.deb on both workers. The hooks' sandbox forbids its path.
files_make_package() {
  local host tree=$HOSTS_STATE/h1/shop
  printf '%s\n' '#!/bin/sh' 'exec python3 -m http.server --directory /srv/shop 8080' | command install -D -m 2755 /dev/stdin "$tree/usr/bin/shop"
  printf '%s\n' 'Package: shop' 'Version: 1.3.0' 'Architecture: all' 'Maintainer: Test <test@example.com>' 'Description: A web service' |
    command install -D -m 644 /dev/stdin "$tree/DEBIAN/control"
  for host in h4 h5; do dpkg-deb -Zgzip --build "$tree" "$(host_disk "$host")/srv/shop.deb" >/dev/null; done
}

# files_write_service: write the hook of that package's service, which logs each start and stop in the shared file `events`.
files_write_service() {
  head -c 4096 /dev/urandom | files_write data/web/www/images/logo
  files_write hooks/web <<'END'
key: /system/workers/data/web
prepare: dpkg -i /srv/shop.deb && echo "$(hostname) prepared" >>/shared/events
files:
  - {dest: /srv/shop, copy-dir: /system/workers/data/web/www}
  - {dest: /var/lib/shop, directory: true, owner: www-data, mode: "0750"}
  - dest: /etc/systemd/system/web.service
    inline: |
      [Service]
      User=www-data
      ExecStartPre=touch /var/lib/shop/orders
      ExecStartPre=+sh -c 'echo %H started >>/shared/events'
      ExecStart=/usr/bin/shop
      ExecStopPost=+sh -c 'echo %H stopped >>/shared/events'

      [Install]
      WantedBy=multi-user.target
  - dest: /etc/etcd/announce.d/web.conf
    create-dirs: true
    inline: |
      ETCD_ANNOUNCE_VALUE={{ host.address }}:8080
      ETCD_ANNOUNCE_REDUNDANT=true
      ETCD_ANNOUNCE_CHECK=curl -fsS -o /dev/null http://127.0.0.1:8080/
prune: true
services: [web]
command: systemctl enable web etcd-announce@web && systemctl restart web
verify: curl -fsS -o /dev/null http://127.0.0.1:8080/
on-failure: rollback
rollout: {at-once: 1}
END
}

# files_expect_turns EVENT...: check that one worker and then the other has logged exactly these events, and empty the log.
files_expect_turns() {
  local log first
  log=$(fleet_shared)/events
  read -r first _ <"$log"
  is "$(printf '%s\n' "${@/#/$first }" "${@/#/$(site_other "$first") }")" cat "$log"
  : >"$log"
}

files_list_instances() { host_run h1 etcdctl ls --recursive / | sed -n 's,^/services/web/,,p' | sort | xargs; }

# A service from its installation to its retirement.
scenario_files_service() {
  files_make_package
  files_write_service
  files_apply 0 >/dev/null
  files_expect_turns prepared started
  files_expect $'shop\t1.3.0' 'dpkg-query -W shop'
  files_expect "$(cksum <"$(files_checkout)/data/web/www/images/logo")" 'curl -fsS http://127.0.0.1:8080/images/logo | cksum'
  files_expect 'www-data 750' 'stat -c "%U %a" /var/lib/shop'
  is 'h4 h5' files_list_instances

  print_failure 0 host_run h1 etcdctl restart web >/dev/null
  files_expect_turns stopped started
  is 'h4 h5' files_list_instances
  says "$(host_run h1 etcdctl history)" restart

  rm -r "$(files_checkout)"/{hooks,data}/web
  files_apply 0 >/dev/null
  files_expect_turns stopped
  is '' files_list_instances
  files_expect 'inactive inactive' 'systemctl is-active web etcd-announce@web | xargs'
  files_expect not-found 'systemctl show -P LoadState web'
  files_expect '' 'find /etc/systemd/system /etc/etcd /srv ! -type d \( -name "*web*" -o -name logo \)'
  # The service's own data and its package stay.
  files_expect '' 'test -e /var/lib/shop/orders && test -g /usr/bin/shop'
}
