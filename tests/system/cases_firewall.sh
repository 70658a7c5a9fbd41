# The cases `firewall` and `lockout` of tests/system/run: a site's nftables rules cut hosts off from the cluster.
# `firewall` has the members h1 to h3, and `lockout` only h1. h4 is a worker, and h6 the laptop.
#
# shellcheck shell=bash

# firewall_boot MEMBER...: make a site of these members and the worker. It is not applied yet.
firewall_boot() {
  local host name base
  base=$(hosts_derive firewall-2 true nftables sudo)
  for host in "$@" h4 h6; do
    HOSTS_BASE=$base host_make "$host"
    rm -r "$(host_disk "$host")/etc/credstore"
    for name in "$@" h4; do echo "$(host_address "$name") $name"; done >>"$(host_disk "$host")/etc/hosts"
  done
  site_make_laptop "$@" h4
  cp "$SYSTEM_DEB" "$(host_disk h6)/root/oxetcd_new.deb"
  for host in "$@" h4 h6; do host_start "$host"; done
  for host in "$@" h4 h6; do host_wait "$host"; done

  guide h6 tutorial/init 'editor site.yaml=rm -r services/*' >/dev/null
  {
    printf '%s\n' 'name: production' "groups: {fleet: {hosts: [$(printf '%s, ' "$@")h4], services: [firewall]}}" members:
    for host; do echo "  $host: $(host_address "$host")"; done
  } | shop_write site.yaml
  shop_write services/firewall/service.yaml <cloud-config/notes-site/services/firewall/service.yaml
  firewall_write good

  shop_guide tutorial/join
}

# firewall_write LABEL [SCRIPT]: write working rules with this label, and edit them with sed.
firewall_write() {
  sed "${2-}" <<END | shop_write services/firewall/files/etc/nftables.conf
flush ruleset
table inet site {
  chain input {
    type filter hook input priority filter; policy drop;
    iif lo accept comment "$1"
    ct state established,related accept
    tcp dport { 22, 4001, 7001 } accept
  }
  chain output {
    type filter hook output priority filter;
  }
}
END
}

firewall_has_rules() { host_run "$1" "nft list ruleset | grep -q $2"; }
firewall_apply() { print_failure 0 shop_run "etcdctl apply . $*" >/dev/null; }

# firewall_list_logging SINCE PATTERN: print the running hosts whose hooks have logged such a line.
firewall_list_logging() {
  local host
  for host in h1 h2 h3 h4; do
    if host_run "$host" "journalctl -u etcd-hooks --since @$1 | grep -q '$2'" 2>/dev/null; then echo "$host"; fi
  done | xargs
}

# firewall_apply_bad HOST SCRIPT PATTERN [SECONDS]: check that the edit reaches only this canary, and is undone in time.
firewall_apply_bad() {
  local since=$EPOCHREALTIME started=$SECONDS said
  firewall_write bad "$2"
  said=$(print_failure 5 shop_run "etcdctl apply . --first $1 --timeout 150s")
  echo "  $2 on $1: undone after $((SECONDS - started)) s"
  says "$said" 'was undone' "$3"
  [ $((SECONDS - started)) -le "${4-90}" ] || fail "too slow: $said"

  is "$1" firewall_list_logging "$since" 'wrote /etc/nftables.conf'
  ! firewall_has_rules "$1" bad || fail "$1 still has the rules"
}

# firewall_apply_in_outage CANARY ROLLED_BACK BEGIN END HOST...: take the hosts away for 60 s of the canary's turn, with the
# functions BEGIN and END. Check that the change succeeds, and which hosts have rolled back meanwhile.
firewall_apply_in_outage() {
  local since=$EPOCHREALTIME label=good$RANDOM applying host
  firewall_write "$label"
  firewall_apply --first "$1" --timeout 240s &
  applying=$!
  within 60 firewall_has_rules "$1" "$label"

  for host in "${@:5}"; do "$3" "$host"; done
  sleep 60
  for host in "${@:5}"; do "$4" "$host"; done

  wait "$applying"
  firewall_has_rules "$1" "$label"
  is "$2" firewall_list_logging "$since" 'restored the last good files'
}

firewall_stop_daemon() { host_run "$1" systemctl stop etcd; }
firewall_start_daemon() { host_run "$1" systemctl start --no-block etcd; }

case_firewall() { # optional
  firewall_boot h1 h2 h3
  firewall_apply
}

scenario_firewall_client_port() { firewall_apply_bad h1 's/4001, //' "this member's client port"; }
scenario_firewall_peer_port() { firewall_apply_bad h2 's/, 7001//' "this member's peer port"; }
scenario_firewall_member_replies() { firewall_apply_bad h3 '/ct state/d' 'can connect to no member'; }
scenario_firewall_worker_replies() { firewall_apply_bad h4 '/ct state/d' 'can connect to no member'; }

# The handshake of a new connection seems to succeed.
scenario_firewall_only_syn() { firewall_apply_bad h4 '/hook output/a ct state established drop' 'can connect to no member'; }

# With a long retransmission timeout, as after lost packets, the kernel is late to give up a connection.
scenario_firewall_only_syn_on_slow_link() {
  local route
  route=$(host_run h4 ip -o route show scope link)
  host_run h4 "ip route replace $route rto_min 1500ms"
  scenario_firewall_only_syn
  host_run h4 "ip route replace $route"
}

scenario_firewall_lost_quorum() {
  firewall_apply_in_outage h3 '' host_cut host_heal h1 h2
  firewall_apply_in_outage h4 '' firewall_stop_daemon firewall_start_daemon h1 h2
}

# The rollback does not restore contact, so the change is not blamed.
scenario_firewall_partition() { firewall_apply_in_outage h4 h4 host_cut host_heal h4; }

scenario_firewall_dead_member() {
  host_crash h3
  within 60 host_run h1 'etcdctl host list | grep -q "^h3 .*silent"'
  firewall_apply_bad h1 's/, 7001//' "this member's peer port"
  firewall_apply_bad h2 '/ct state/d' 'can connect to no member'
  host_boot h3
}

# The first rules of a host have no earlier version that has passed.
# The worker waits 40 s longer than in `firewall`, because its only member could be down.
case_lockout() { # optional
  firewall_boot h1
  firewall_apply_bad h4 '/ct state/d' 'can connect to no member' 130

  # The command fails after it has loaded the rules.
  echo 'after-start: exit 1' >>"$(shop_path services/firewall/service.yaml)"
  firewall_apply_bad h4 '/ct state/d' 'can connect to no member' 130
  shop_edit services/firewall/service.yaml /^after-start/d

  firewall_write good
  firewall_apply
}

scenario_lockout_ports() { firewall_apply_bad h1 's/4001, 7001/80, 443/' "this member's client port"; }
scenario_lockout_worker_replies() { firewall_apply_bad h4 '/ct state/d' 'can connect to no member' 130; }

# The only witness can no longer report.
scenario_lockout_silence() { firewall_apply_bad h1 's/related accept/related drop/' "this member's client port"; }

# No rollback removes a rule of `prepare`. The member waits for its worker, and the retry adds the rule again.
scenario_lockout_silence_by_prepare() {
  local since=$EPOCHREALTIME applying

  # Use another service, because the firewall's own reload would flush the rule.
  # It has no unit and no health check, and rolls back because it has a command.
  firewall_write good
  printf '%s\n' 'healthy-for: 0' 'after-start: exit 0' | shop_write services/extra/service.yaml
  echo extra | shop_write services/extra/files/srv/extra
  shop_edit site.yaml 's/\[firewall\]/[firewall, extra]/'
  firewall_apply

  shop_set services/extra/service.yaml prepare "nft insert rule inet site input ip saddr $(host_address h4) drop"
  print_failure 5 shop_run 'etcdctl apply . --first h1 --timeout 150s' >/dev/null &
  applying=$!
  within 90 shop_run 'etcdctl status . | grep -q "even after the rollback"'
  host_run h1 nft -f /etc/nftables.conf
  within 90 host_run h1 "journalctl -u etcd-hooks --since @$since | grep -c 'firewall must admit' | grep -qx 2"
  host_run h1 nft -f /etc/nftables.conf

  wait "$applying"
  is h1 firewall_list_logging "$since" 'running prepare'
  shop_edit services/extra/service.yaml /^prepare/d
  within 60 host_run h1 'etcdctl host list | grep ^h4 | grep -qv silent'
}

scenario_lockout_stopped_member() { firewall_apply_in_outage h4 '' firewall_stop_daemon firewall_start_daemon h1; }

scenario_lockout_undo_on_last_instance() {
  local change
  firewall_write regretted
  firewall_apply
  change=$(host_run h1 etcdctl -o json history | python3 -c 'import json, sys; print(json.load(sys.stdin)["changes"][0]["id"])')
  host_crash h4
  within 60 host_run h1 'etcdctl host list | grep -q "^h4 .*silent"'

  host_run h1 etcdctl undo "$change" >/dev/null
  within 30 firewall_has_rules h1 good
  host_boot h4
  within 60 firewall_has_rules h4 good
}
