# The case `older_members` of tests/system/run: the three members of the guide begin with the previous release, and are
# upgraded one at a time while a client writes. Its scenarios try the installations that would cost a member or the quorum.
#
# shellcheck shell=bash

# older_print_file NAME: print a file of the guide to three hosts, as the previous release's package has it.
older_print_file() {
  dpkg-deb --fsys-tarfile "$SYSTEM_PREVIOUS_DEB" | tar -xO ./usr/share/doc/oxetcd/docs/start/three-hosts.md |
    awk -v name="$1" '/^```/ { is_inside = $2 == name; next } is_inside'
}

older_print_document() {
  older_print_file user-data.yaml |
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

# older_print_hook NAME [SETTING]...: print a hook that renders the permanent `value` and the expiring `primary`, and logs its command.
older_print_hook() {
  cat <<END
key: /former/$1
templates: [{dest: /etc/former-$1, inline: "{{ get('/former/$1/value') }} {{ get('/former/$1/primary') }}\n"}]
command: echo "$1 \$(cat /etc/former-$1)" >>/var/log/commands; grep -qv broken /etc/former-$1
END
  printf '%s\n' "${@:2}"
}

# older_add_former_hooks HOST: give a running host the hooks to which this release applies other rules than the previous one.
older_add_former_hooks() {
  local folder name
  folder=$(host_disk "$1")/root/former
  mkdir -p "$folder"

  for name in implied written; do
    older_print_hook "$name" "verify: grep -qv bad /etc/former-$name" 'verify-timeout: 2' 'healthy-for: 0' 'services: []' >"$folder/$name.yaml"
  done
  printf '%s\n' 'on-failure: rollback' 'rollout: {at-once: 1}' >>"$folder/written.yaml"
  older_print_hook plain >"$folder/plain.yaml"

  cat >"$folder/mistake.yaml" <<'END'
key: /former/mistake
templates: [{dest: /etc/former-mistake, inline: "{{ get('/former/mistake') }}\n"}]
command: echo "mistake ${host}" >>/var/log/commands
END
  cat >"$folder/key.yaml" <<'END'
key: /former/key
files: [{dest: /etc/former-key, copy: /former/key}]
command: echo key >>/var/log/commands
END
  host_run "$1" 'install -m 644 /root/former/*.yaml /etc/etcd/hooks.d'
}

# older_has_status HOST HOOK PATTERN: succeed if the hook's line in the host's status matches.
older_has_status() { host_run "$1" "etcdctl hook status | grep -E '^$2 .* ($3)'"; }

# older_has_everywhere HOOK TEXT: succeed if the hook's file has this text on all hosts.
older_has_everywhere() {
  local host
  for host in h1 h2 h3; do [ "$(host_run "$host" cat "/etc/former-$1")" = "$2" ] || return; done
}

# older_is_halted PRIMARY: succeed if both rollouts are halted, and all hosts have the good value with this primary.
older_is_halted() {
  local host hook
  for hook in implied written; do
    for host in h1 h2 h3; do older_has_status "$host" "$hook" 'halted|not changed|rolled back' || return; done
    older_has_everywhere "$hook" "good $1" || return
  done
}

# older_print_halts: print the host and the time of each halt.
older_print_halts() {
  { host_run h1 etcdctl -o json rollout status || true; } 2>/dev/null | python3 -c 'import json, sys
print([(one["hook"], one["halt"]["host"], one["halt"]["time"]) for one in json.load(sys.stdin)["rollouts"] if one["halt"]])'
}

# older_use_former_hooks: let those hooks write their files under the previous release, and halt two rollouts.
older_use_former_hooks() {
  local host hook
  for hook in implied written plain; do
    host_run h1 "etcdctl set /former/$hook/value good && etcdctl set /former/$hook/primary pg1 --ttl 7200" >/dev/null
  done
  host_run h1 etcdctl set /former/mistake one >/dev/null
  openssl genpkey -algorithm ed25519 | host_run h1 etcdctl set /former/key >/dev/null

  for host in h1 h2 h3; do older_add_former_hooks "$host"; done
  for host in h1 h2 h3; do
    for hook in implied written plain mistake key; do within 90 older_has_status "$host" "$hook" 'up to date'; done
  done

  for hook in implied written; do print_failure 5 host_run h1 etcdctl set "/former/$hook/value" bad --wait >/dev/null; done
  within 60 older_is_halted pg1
}

# older_check_dry_run HOST: check that the new programs name the hook that they refuse, and no other.
older_check_dry_run() {
  local said
  said=$(print_failure 1 host_run "$1" 'cd /root && dpkg -x oxetcd_new.deb new && new/usr/bin/etcdctl hook run --once --all')
  says "$said" 'mistake.*[$][{]host[}]' '/etc/former-key is up to date'
  if grep -i error <<<"$said" | grep -v mistake; then fail "the dry run refuses another hook"; fi
}

# older_check_new_rules: check how those hooks treat their next changes, and remove them.
older_check_new_rules() {
  local host hook halts
  halts=$(older_print_halts)
  for hook in implied written; do host_run h1 etcdctl set "/former/$hook/primary" pg2 --ttl 7200 >/dev/null; done
  within 60 older_is_halted pg2
  is "$halts" older_print_halts
  for host in h1 h2 h3; do is "" host_run "$host" "grep 'bad pg2' /var/log/commands || true"; done

  # The previous release has saved no good files for this hook.
  print_failure 5 host_run h1 etcdctl set /former/plain/value broken --wait >/dev/null
  within 60 older_has_everywhere plain 'good pg1'

  for hook in implied written plain; do
    print_failure 0 host_run h1 etcdctl set "/former/$hook/value" fixed --wait >/dev/null
  done
  older_has_everywhere implied 'fixed pg2'
  older_has_everywhere written 'fixed pg2'
  for host in h1 h2 h3; do
    host_run "$host" 'cd /etc/etcd/hooks.d && rm implied.yaml written.yaml plain.yaml mistake.yaml key.yaml'
  done
}

older_is_settled() {
  local host
  host_run h1 etcdctl cluster-health || return
  [ "$(host_run h1 etcdctl ls /services/app | wc -l)" = 3 ] || return
  [ "$(host_run h1 etcdctl v3 get --prefix --print-value-only /services/v3/ | wc -l)" = 3 ] || return
  for host in h1 h2 h3; do
    [ "$(host_run "$host" etcdctl hook status | grep -cE '^(app|instances|motd|v3) .* up to date')" = 4 ] || return
  done
}

# older_print_effects: print what a restarted service, a hook's command, a rewritten file or a withdrawal would change.
older_print_effects() {
  local host
  for host in h1 h2 h3; do
    print_property "$host" app InvocationID
    host_run "$host" 'cat /var/log/commands; stat -c "%n %i %a %y" /etc/motd /etc/app.conf /etc/former-*'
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

# older_switch HOST BLOCK FILE: install a package with a block of the guide, and wait until the member is back.
older_switch() {
  local daemon
  daemon=$(print_property "$1" etcd InvocationID)
  guide "$1" "$2" >/dev/null 2>&1
  is "$(dpkg-deb --field "$3" Version)" print_version "$1"
  within 30 has_restarted "$1" etcd "$daemon"
  within 60 older_is_settled
}

# older_print_installation HOST: print what a refused installation must leave alone.
older_print_installation() {
  # shellcheck disable=SC2016 # dpkg-query expands the fields.
  host_run "$1" 'systemctl show -p Id,MainPID,InvocationID,Job etcd etcd-hooks "etcd-announce@*" | sort
    dpkg-query -W -f "\${Version} \${Status}\n" oxetcd; dpkg --audit; stat -c "%n %i" /usr/bin/etcd*'
}

# older_check_refusal HOST FILE PATTERN...: check that apt refuses a package in /root with such a message, and changes nothing.
older_check_refusal() {
  local before
  before=$(older_print_installation "$1")
  says "$(print_failure 100 host_run "$1" "apt-get install -y -q --reinstall /root/$2")" "${@:3}"
  is "$before" older_print_installation "$1"
}

case_older_members() { # optional
  local host document before halts
  : "${SYSTEM_PREVIOUS_DEB:?set it to the package of the previous release}"
  document=$(older_print_document)
  for host in h1 h2 h3; do
    SYSTEM_DEB=$SYSTEM_PREVIOUS_DEB core_make_host "$host"
    user_data "$host" <<<"$document"
    older_add_service "$host"
    host_start "$host"
  done
  for host in h1 h2 h3; do host_wait "$host"; done

  within 60 host_run h1 'etcdctl cluster-health && etcdctl host list | grep -c "hooks-from: up to date" | grep -x 3'
  older_print_file hooks.yaml >"$(host_disk h1)/root/hooks.yaml"
  print_failure 0 host_run h1 etcdctl apply /root/hooks.yaml --wait >/dev/null
  within 60 older_is_settled
  host_run h1 'etcdctl set /message hello --wait; etcdctl set /config/app/port 8080 --wait' >/dev/null 2>&1
  within 60 older_is_settled
  older_use_former_hooks
  older_start_client
  before=$(older_print_effects)
  halts=$(older_print_halts)
  says "$halts" implied written

  for host in h1 h2 h3; do
    cp "$SYSTEM_DEB" "$(host_disk "$host")/root/oxetcd_new.deb"
    older_check_dry_run "$host"
    older_switch "$host" upgrade/install "$SYSTEM_DEB"
    within 60 older_is_halted pg1
  done

  # A wait for a key that alters no file returns only when the restarted hooks have caught up.
  host_run h1 'etcdctl set /config/app/unused 1 --wait' >/dev/null 2>&1
  within 60 older_is_halted pg1
  is "$halts" older_print_halts
  within 60 host_run h1 'etcdctl host list | grep -c "mistake: " | grep -x 3 && ! etcdctl host list | grep "mistake: up to date"'
  diff <(echo "$before") <(older_print_effects) >&2 || fail "the upgrade has touched a service or a file"
  older_check_new_rules

  # The upgrade has not enabled the backups, so doctor advises that.
  says "$(host_run h1 'etcdctl doctor || true')" '^warning +backups +h., h., h.:'

  # One member goes back, takes a change, and goes forward again, while its service keeps running.
  before=$(print_property h2 app InvocationID)
  command install -D "$SYSTEM_PREVIOUS_DEB" "$(host_disk h2)/root/previous/oxetcd_old.deb"
  older_switch h2 upgrade/back "$SYSTEM_PREVIOUS_DEB"
  host_run h1 'etcdctl set /message mixed --wait' >/dev/null 2>&1
  is mixed host_run h2 cat /etc/motd
  guide h2 upgrade/try >/dev/null 2>&1
  older_switch h2 upgrade/install "$SYSTEM_DEB"
  is "$before" print_property h2 app InvocationID

  guide h1 upgrade/raise >/dev/null
  host_run h1 'etcdctl set /message upgraded --wait' >/dev/null 2>&1
  is upgraded host_run h3 cat /etc/motd
  host_run h1 systemctl stop client
  is "" host_run h1 "sed '/^ok$/d' /root/requests"
  echo "  0 of $((2 * $(host_run h1 cat /root/requests | wc -l))) requests failed"

  # The previous release's document still boots its member.
  host_reboot h3
  within 60 older_is_settled
}

older_reinstall() { print_failure 0 host_run "$1" dpkg -i /root/oxetcd_new.deb >/dev/null; }

# A member that the quorum depends on is not restarted. Once the quorum is lost, there is nothing left to protect.
scenario_older_members_quorum() {
  local daemon host
  host_run h3 systemctl stop etcd
  within 30 host_run h1 etcdctl set /probe 1
  older_check_refusal h1 oxetcd_new.deb 'only 2 of 3 members respond' 'systemctl stop etcd'

  # The refusal has not kept the turn.
  says "$(print_failure 4 host_run h2 etcdctl get /_etcd/upgrade)" 'Key not found'

  host_run h2 systemctl stop etcd
  daemon=$(print_property h1 etcd InvocationID)
  older_reinstall h1
  within 30 has_restarted h1 etcd "$daemon"

  for host in h2 h3; do host_run "$host" systemctl start etcd; done
  within 90 older_is_settled
}

# Two members get the package at the same moment, as from unattended upgrades. A slow start would make their restarts overlap.
scenario_older_members_together() {
  local host job began first second slow=/run/systemd/system/etcd.service.d/slow.conf
  for host in h1 h2; do
    printf '[Service]\nExecStartPre=/bin/sleep 12\n' | host_run "$host" "install -D -m 644 /dev/stdin $slow; systemctl daemon-reload"
  done
  began=$(print_property h1 etcd ActiveEnterTimestampMonotonic)

  older_reinstall h1 &
  job=$!
  older_reinstall h2
  wait "$job"
  within 90 older_is_settled
  within 30 host_run h3 'etcdctl get /_etcd/upgrade 2>&1 | grep "Key not found"'

  # Each line has the times at which a member has stopped and was back. All hosts have the same clock.
  { read -ra first && read -ra second; } < <(
    for host in h1 h2; do
      within 30 is_active "$host" etcd
      echo "$(print_property "$host" etcd ActiveExitTimestampMonotonic) $(print_property "$host" etcd ActiveEnterTimestampMonotonic)"
    done | sort -n
  )
  [ "${first[0]}" -gt "$began" ] || fail "a member was not restarted"
  [ "${first[1]}" -lt "${second[0]}" ] || fail "two members were down at once: ${first[*]} and ${second[*]}"

  for host in h1 h2; do host_run "$host" "rm $slow; systemctl daemon-reload"; done
}

# The client package replaces the daemon of a member only after the advised removal.
scenario_older_members_client() {
  cp "${SYSTEM_DEB%/*}"/client/oxetcd-client_*.deb "$(host_disk h3)/root/client.deb"
  older_check_refusal h3 client.deb 'would remove the daemon of this member' 'apt-get remove oxetcd'
  says "$(print_failure 1 host_run h3 dpkg -i /root/client.deb)" 'conflicting packages'
  is_active h3 etcd

  print_failure 0 host_run h3 'apt-get remove -y oxetcd && apt-get install -y /root/client.deb' >/dev/null
  host_run h3 test ! -e /usr/bin/etcd

  print_failure 0 host_run h3 apt-get install -y /root/oxetcd_new.deb >/dev/null
  within 90 older_is_settled
}
