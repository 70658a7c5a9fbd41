# The case `older_members` of tests/system/run: the three members of the guide begin with the previous release, and are
# upgraded one at a time while a client writes.
#
# shellcheck shell=bash

# older_print_document: print the cloud-config of the guide to three hosts, as the previous release's package has it.
older_print_document() {
  dpkg-deb --fsys-tarfile "$SYSTEM_PREVIOUS_DEB" | tar -xO ./usr/share/doc/oxetcd/docs/start/three-hosts.md |
    awk '/^```/ { is_inside = /user-data.yaml/; next } is_inside' |
    sed -e "s/10.0.0.1/$(host_address h1)/; s/10.0.0.2/$(host_address h2)/; s/10.0.0.3/$(host_address h3)/" \
      -e "s/@SECRET@/$(openssl rand -hex 32)/"
}

# older_add_service HOST: give a disk an announced service in each keyspace, and hooks that log each of their commands.
older_add_service() {
  local disk
  disk=$(host_disk "$1")
  mkdir -p "$disk"/etc/etcd/{hooks.d,announce.d}

  printf '[Service]\nExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n' |
    tee "$disk/etc/systemd/system/app.service" >"$disk/etc/systemd/system/v3.service"
  echo "ETCD_ANNOUNCE_VALUE=$(host_address "$1"):8080" >"$disk/etc/etcd/announce.d/app.conf"
  printf 'ETCD_ANNOUNCE_VALUE=up\nETCD_ANNOUNCE_API=v3\n' >"$disk/etc/etcd/announce.d/v3.conf"
  chroot "$disk" systemctl enable --quiet app v3 etcd-announce@app etcd-announce@v3

  cat >"$disk/etc/etcd/hooks.d/app.yaml" <<'END'
key: /config/app
templates: [{dest: /etc/app.conf, inline: "{{ get('/config/app/port', '80') }}\n"}]
command: echo app >>/var/log/commands; systemctl restart app
END
  cat >"$disk/etc/etcd/hooks.d/instances.yaml" <<'END'
key: /services/app
recursive: true
command: echo "instances $ETCD_WATCH_ACTION $ETCD_WATCH_KEY" >>/var/log/commands
END
  sed 's,/services/app,/services/v3,; $a api: v3' "$disk/etc/etcd/hooks.d/instances.yaml" >"$disk/etc/etcd/hooks.d/v3.yaml"
}

older_is_settled() {
  local host
  host_run h1 etcdctl cluster-health || return
  [ "$(host_run h1 etcdctl ls /services/app | wc -l)" = 3 ] || return
  [ "$(host_run h1 etcdctl v3 get --prefix --print-value-only /services/v3/ | wc -l)" = 3 ] || return
  for host in h1 h2 h3; do
    host_run "$host" "etcdctl hook status | grep -x '4 up to date'" || return
  done
}

# older_print_effects: print what a restarted service, a hook's command, a rewritten file or a withdrawal would change.
older_print_effects() {
  local host
  for host in h1 h2 h3; do
    print_property "$host" app InvocationID
    host_run "$host" 'cat /var/log/commands; stat -c "%n %i %a %y" /etc/motd /etc/app.conf'
  done
}

# older_start_client: let the previous release's etcdctl write and read through all members, and log each result.
older_start_client() {
  host_run h1 'cd; cp /usr/bin/etcdctl previous-etcdctl; etcdctl host add client --role root' >/dev/null
  cat >"$(host_disk h1)/root/client.sh" <<END
export ETCDCTL_PEERS=https://$(host_address h1):4001,https://$(host_address h2):4001,https://$(host_address h3):4001
ctl() { ./previous-etcdctl --ca-file client/etcd.ca --cert-file client/etcd.cert --key-file client/etcd.key "\$@"; }
for number in \$(seq 20000); do
  if ctl set /traffic \$number >/dev/null && [ "\$(ctl get --quorum /traffic)" = \$number ]; then echo ok; else echo failed; fi
  sleep 0.05
done >>requests 2>&1
END
  host_run h1 systemd-run --quiet --unit client --working-directory /root sh client.sh
  within 30 host_run h1 grep -q ok /root/requests
}

case_older_members() { # optional
  local host document before daemon
  : "${SYSTEM_PREVIOUS_DEB:?set it to the package of the previous release}"
  document=$(older_print_document)
  for host in h1 h2 h3; do
    SYSTEM_DEB=$SYSTEM_PREVIOUS_DEB core_make_host "$host"
    user_data "$host" <<<"$document"
    older_add_service "$host"
    host_start "$host"
  done
  for host in h1 h2 h3; do host_wait "$host"; done

  within 60 older_is_settled
  host_run h1 'etcdctl set /message hello --wait; etcdctl set /config/app/port 8080 --wait' >/dev/null 2>&1
  within 60 older_is_settled
  older_start_client
  before=$(older_print_effects)

  for host in h1 h2 h3; do
    daemon=$(print_property "$host" etcd InvocationID)
    cp "$SYSTEM_DEB" "$(host_disk "$host")/root/oxetcd_new.deb"
    guide "$host" upgrade/try >/dev/null 2>&1
    guide "$host" upgrade/install >/dev/null 2>&1
    is "$(dpkg-deb --field "$SYSTEM_DEB" Version)" print_version "$host"
    within 30 has_restarted "$host" etcd "$daemon"
    within 60 older_is_settled
  done
  guide h1 upgrade/raise >/dev/null

  # A wait for a key that alters no file returns only when the restarted hooks have caught up.
  host_run h1 'etcdctl set /config/app/unused 1 --wait' >/dev/null 2>&1
  diff <(echo "$before") <(older_print_effects) >&2 || fail "the upgrade has touched a service or a file"

  host_run h1 'etcdctl set /message upgraded --wait' >/dev/null 2>&1
  is upgraded host_run h3 cat /etc/motd
  host_run h1 systemctl stop client
  is "" host_run h1 "sed '/^ok$/d' /root/requests"
  echo "  0 of $((2 * $(host_run h1 cat /root/requests | wc -l))) requests failed"

  # The previous release's document still boots its member.
  host_reboot h3
  within 60 older_is_settled
}
