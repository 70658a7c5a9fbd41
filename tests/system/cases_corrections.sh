# Cases for corrected cloud-configs, and for the order of their unit commands. tests/cloud_config/corrections.rs has the keys
# that need no systemd.
#
# shellcheck shell=bash

# correct_by ROUTE: apply the sections on stdin on h1, by hand, with --join or as at boot. Waits for the queued jobs, and
# leaves the log in /root/said.
# shellcheck disable=SC2016 # Expanded on the host.
correct_by() {
  local command
  case $1 in
    hand) command='etcd-cloudinit --from-file /root/document' ;;
    join) command='etcd-cloudinit --join /root/document' ;;
    boot) command='install -D -m 600 /root/document /etc/credstore/etcd.cloud-config && systemctl restart etcd-cloudinit &&
      journalctl --sync && journalctl -o cat "_SYSTEMD_INVOCATION_ID=$(systemctl show -P InvocationID etcd-cloudinit)"' ;;
  esac
  { echo '#cloud-config'; cat; } | host_run h1 "cat >/root/document; { $command; } >/root/said 2>&1 || { cat /root/said; false; }"
  within 60 host_run h1 'test -z "$(systemctl list-jobs --no-legend)"'
}

# correct_units ROUTE ITEMS: apply a document with these items of coreos.units.
correct_units() { correct_by "$1" <<<"coreos: {etcd: {name: h1}, units: [$2]}"; }

# has_logged_texts TEXT...: check that the last run has printed each text.
has_logged_texts() {
  local said text
  said=$(host_run h1 cat /root/said)
  for text; do [[ $said == *"$text"* ]] || fail "no \"$text\" in: $said"; done
}

# print_word_unit WORD: print the content of a service that writes WORD to /run/UNIT.
print_word_unit() {
  printf '"[Service]\\nExecStart=/bin/sh -c '\''echo %s >/run/%%n; exec sleep infinity'\''\\n[Install]\\nWantedBy=multi-user.target\\n"' "$1"
}

has_word() { within 10 host_run h1 "grep -x $2 /run/$1"; }

case_corrections() { # optional
  install_on_disk h1
  host_boot h1
  within 60 is_active h1 etcd
  host_run h1 'systemctl stop etcd; rm -rf /var/lib/etcd/*'
}

scenario_corrections_units() {
  local route unit old new start='command: start'
  old=$(print_word_unit old) new=$(print_word_unit new)
  for route in hand join boot; do
    unit=$route.service
    correct_units $route "{name: $unit, content: $old, enable: true, $start, drop_ins: [{name: a.conf, content: '[Unit]'}]},
      {name: $route@.service, content: $old}, {name: $route@1.service, $start}, {name: $route-renamed.service, content: $old, $start}"
    host_run h1 systemctl start $route@2
    has_word $unit old

    correct_units $route "{name: $unit, content: $new, enable: false, $start, drop_ins: [{name: b.conf, content: '[Unit]'}]},
      {name: $route@.service, content: $new}, {name: $route@1.service, $start}"
    has_word $unit new
    has_word $route@1.service new
    has_logged_texts "$route@2.service is not restarted" "systemctl disable $unit" "rm /etc/systemd/system/$unit.d/a.conf" \
      "systemctl stop $route-renamed.service"

    correct_units $route "{name: $unit, mask: true}"
    has_logged_texts "$unit is masked, but keeps running"
    correct_units $route "{name: $unit, mask: false}"
    has_logged_texts "$unit is still masked"
  done
}

scenario_corrections_lasting_enable() {
  correct_units hand "{name: lasting.service, content: $(print_word_unit a)}"
  correct_units hand '{name: lasting.service, enable: true, runtime: true}'
  correct_units hand '{name: lasting.service, enable: true}'
  is enabled host_run h1 systemctl is-enabled lasting
}

scenario_corrections_link_and_password() {
  local unit='{name: moved.service, enable: true, content: "[Service]\nExecStart=/bin/true\n[Install]\nWantedBy=TARGET"}'
  correct_by hand <<<"coreos: {units: [${unit/TARGET/graphical.target}]}"$'\nusers: [{name: ann, passwd: $6$a$b}]'
  correct_by hand <<<"coreos: {units: [${unit/TARGET/multi-user.target}]}"$'\nusers: [{name: ann}]'
  has_logged_texts "rm /etc/systemd/system/graphical.target.wants/moved.service" "user ann still has a password"
  is 2 host_run h1 grep -c note: /root/said
}

scenario_corrections_files_of_a_unit() {
  local units='coreos: {units: [{name: always.service, command: restart, content: "[Service]\nExecStart=/bin/sleep infinity"},
    {name: picky.service, command: start, content: "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/grep good /etc/picky"}]}'
  correct_by hand <<<"$units"$'\nwrite_files: [{path: /etc/picky, content: bad}]'
  is failed host_run h1 systemctl is-failed picky

  correct_by hand <<<"$units"$'\nwrite_files: [{path: /etc/picky, content: good}]'
  is_active h1 picky
  has_logged_texts "the restart of always.service is not repeated"
  correct_by hand <<<"$units"$'\nwrite_files: [{path: /etc/picky, content: good}]'
  is "" host_run h1 cat /root/said
}

scenario_corrections_users_and_files() {
  local route
  for route in hand join; do
    correct_by $route <<DOCUMENT
coreos: {etcd: {name: h1}}
users: [{name: $route-a, groups: 'adm, $route-new', ssh_authorized_keys: ssh-ed25519 AAAA old}, $route-b]
write_files: [{path: /etc/$route-a, owner: $route-a}, {path: /etc/$route-b}, {path: /etc/$route-c, append: true, content: "old\n"}]
DOCUMENT
    is "$route-a adm $route-new" host_run h1 id -Gn $route-a

    correct_by $route <<DOCUMENT
coreos: {etcd: {name: h1}}
users: [{name: $route-a, groups: $route-new, shell: /bin/bash, ssh_authorized_keys: ssh-ed25519 BBBB new}]
write_files: [{path: /etc/$route-a}, {path: /etc/$route-c, append: true, content: "new\n"}]
DOCUMENT
    has_logged_texts "usermod --shell /bin/bash $route-a" "gpasswd --delete $route-a adm" 'AAAA old"' "userdel $route-b" \
      "/etc/$route-a still has another owner" "rm /etc/$route-b" "/etc/$route-c still has appended text"
  done

  correct_by boot <<<$'coreos: {etcd: {name: h1}}\nwrite_files: [{path: /etc/boot-a}]'
  has_logged_texts "write_files is not applied at boot"
}

# print_successor NAME: print the items that replace the unit NAME, which takes 2 s to release /run/held, by one that needs it.
print_successor() {
  printf %s "{name: $1.service, command: stop}, {name: $1-next.service, command: start,
    content: \"[Service]\\nType=oneshot\\nRemainAfterExit=yes\\nExecStart=/usr/bin/test ! -e /run/held\"}"
}

start_holder() {
  host_run h1 "printf '[Service]\nExecStartPre=/bin/touch /run/held\nExecStart=/bin/sleep infinity\nExecStopPost=/bin/sleep 2\nExecStopPost=/bin/rm /run/held\n' \
    >/etc/systemd/system/$1.service; systemctl start $1"
}

scenario_corrections_stop_is_awaited() {
  local route
  for route in hand join; do
    start_holder held-$route
    correct_units $route "$(print_successor held-$route)"
    is_active h1 held-$route-next
  done

  # The run of a unit that both units are ordered after.
  start_holder held-unit
  host_run h1 'cat >/root/document' <<<$'#cloud-config\n'"coreos: {units: [$(print_successor held-unit)]}"
  host_run h1 "timeout 60 systemd-run --quiet -p Type=oneshot -p 'Before=held-unit.service held-unit-next.service' \
    etcd-cloudinit --from-file /root/document"
  within 10 is_active h1 held-unit-next
}

scenario_corrections_stop_has_a_limit() {
  local began=$SECONDS
  host_run h1 "systemd-run --quiet --unit stuck -p TimeoutStopSec=infinity -p 'ExecStop=/bin/sleep infinity' sleep infinity"
  host_run h1 'etcd-cloudinit --from-file - >/root/said 2>&1' <<DOCUMENT
#cloud-config
coreos: {units: [{name: stuck.service, command: stop}, {name: later.service, command: start, content: $(print_word_unit ran)}]}
DOCUMENT
  [ $((SECONDS - began)) -ge 89 ] || fail "it has not waited"
  has_logged_texts "stuck.service has not stopped within 90 s"
  has_word later.service ran
  host_run h1 systemctl kill --signal KILL stuck
}

# What documents given by hand have set up is back after a reboot, also on a host without a boot document.
case_by_hand() {
  local name
  install_on_disk h1
  printf '[Service]\nExecStart=/bin/sleep infinity\n' >"$(host_disk h1)/etc/systemd/system/web.service"
  host_boot h1
  within 60 is_active h1 etcd
  name=$(host_run h1 cat /proc/sys/kernel/hostname)

  # shellcheck disable=SC2016 # Replaced by etcd-cloudinit.
  host_run h1 'etcd-cloudinit --from-file -' <<<'#cloud-config
coreos: {etcd: {name: $hostname, cors: "*"}, hooks: [{name: a, key: /a, templates: [{dest: /run/a, inline: "{{ get(\"/a\") }}"}]}]}'
  correct_by hand <<DOCUMENT
coreos:
  announce: [{unit: web, value: up, check: 'test "\$ETCD_ANNOUNCE_VALUE" = up'}]
  units:
    - {name: daemon.service, command: start, content: $(print_word_unit daemon)}
    - {name: job.service, command: start, content: "[Service]\\nExecStart=/bin/touch /run/job"}
DOCUMENT
  within 30 host_run h1 etcdctl get "/services/web/$name"
  host_run h1 test -e /run/job
  is "" host_run h1 'etcd-cloudinit --from-file /root/document 2>&1 | grep -v "hook a is kept" || true'

  host_reboot h1
  within 60 host_run h1 etcdctl set /a after
  within 30 host_run h1 grep -x after /run/a
  within 30 host_run h1 "journalctl -b -u etcd-announce@web | grep announc && systemctl is-active etcd-announce@web"
  is up host_run h1 etcdctl get "/services/web/$name"
  has_word daemon.service daemon
  host_run h1 'test ! -e /run/job && systemctl show -P Environment etcd | grep ETCD_CORS'

  # The same file still removes its announcer, and leaves the hook of the other document.
  correct_by hand <<<'coreos: {units: []}'
  is inactive print_property h1 etcd-announce@web ActiveState
  is disabled print_property h1 etcd-announce@web UnitFileState
  is_active h1 etcd-hooks
}
