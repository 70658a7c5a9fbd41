# The case `obstacles` of tests/system/run: `etcdctl site join` meets firewalls, a bastion, and settings of ssh and sudo.
# h1 to h3 are to become members, and h4 a worker. h5 is the bastion, and h6 the laptop. Only the last scenario joins them.
#
# shellcheck shell=bash

OBSTACLES_PASSWORD=bastion-password

obstacles_base() {
  hosts_derive obstacles-1 'mkdir /srv/debian; cd /srv/debian; apt-get download etcd-server etcd-client' ufw sudo procps python3-minimal
}

# obstacles_configure LINE...: put these lines before the laptop's usual settings of ssh.
obstacles_configure() { printf '%s\n' "$@" >"$(host_disk h6)/root/.ssh/scenario"; }

# obstacles_use_bastion: reach the hosts through h5. ~/askpass enters its password after ~/delay seconds, and counts that.
obstacles_use_bastion() {
  obstacles_configure 'Host h5' 'User guest' 'PubkeyAuthentication no' 'Host h1 h2 h3 h4' 'ProxyJump h5'
  host_run h6 'cd; echo 0 >delay; : >asked'
}

# obstacles_join STATUS [ARGUMENT]...: join with ~/askpass, and check that no ssh is left.
obstacles_join() {
  print_failure "$1" shop_run "SSH_ASKPASS=~/askpass SSH_ASKPASS_REQUIRE=force etcdctl site join ${*:2} <<<'$SSH_PASSWORD'"
  within 10 host_run h6 '! pgrep -x ssh'
}

obstacles_count_logins() { host_run "$1" 'journalctl -u ssh -o cat | grep -c ^Accepted || true'; }

# obstacles_firewall HOST [RULE]...: let ufw admit only what these rules say. Without any, switch it off.
obstacles_firewall() {
  local rule
  # A reset names its backups after the second, and fails if they exist.
  host_run "$1" 'rm -f /etc/ufw/*.rules.*; ufw --force reset' >/dev/null
  [ $# -gt 1 ] || return 0
  for rule in "${@:2}"; do host_run "$1" "ufw $rule" >/dev/null; done
  host_run "$1" 'ufw logging off; ufw --force enable' >/dev/null
}

case_obstacles() { # optional
  local host base
  base=$(obstacles_base)
  for host in h1 h2 h3 h4 h5 h6; do shop_make_host "$host" "$base"; done
  shop_make_laptop
  for host in h1 h2 h3 h4 h5 h6; do host_start "$host"; done
  for host in h1 h2 h3 h4 h5 h6; do host_wait "$host"; done

  for host in h1 h2 h3 h4; do ssh_add_user "$host"; done
  host_run h5 "useradd -m guest; echo guest:$OBSTACLES_PASSWORD | chpasswd"
  host_run h6 'sed -i "1i Include scenario" ~/.ssh/config; echo "User admin" >>~/.ssh/config'
  printf '%s\n' '#!/bin/sh' 'echo >>/root/asked' 'xargs sleep </root/delay' "echo $OBSTACLES_PASSWORD" |
    command install /dev/stdin "$(host_disk h6)/root/askpass"
  guide h6 tutorial/init >/dev/null
}

scenario_obstacles_ssh_settings() {
  local setting logins
  for setting in 'StdinNull yes' 'RequestTTY force' 'RemoteCommand tmux' 'SessionType none' 'ForkAfterAuthentication yes' \
    $'ControlMaster auto\nControlPath ~/.ssh/%C\nControlPersist yes' $'PermitLocalCommand yes\nLocalCommand printf hello' \
    $'LocalForward 15000 localhost:22\nExitOnForwardFailure yes'; do
    obstacles_configure "$setting"
    logins=$(obstacles_count_logins h3)
    says "$(obstacles_join 4 --host h1,h3)" '^h1: oxetcd is not installed' '^h3: oxetcd is not installed'
    is $((logins + 1)) obstacles_count_logins h3
  done

  # The user's own master connection is used, and stays.
  obstacles_configure 'ControlPath ~/.ssh/%C'
  host_run h6 'ssh -fMN h1' </dev/null >/dev/null 2>&1
  logins=$(obstacles_count_logins h1)
  says "$(ssh_join 4 --host h1)" '^h1: oxetcd is not installed'
  is "$logins" obstacles_count_logins h1
  host_run h6 ssh -O exit h1 2>/dev/null
  obstacles_configure
}

# A login or a sudo that succeeds without running the script proves nothing about the host.
scenario_obstacles_lost_input() {
  local forced keys=/home/admin/.ssh/authorized_keys
  host_run h1 cp "$keys" /root/key
  # shellcheck disable=SC2016 # The host's shell expands it.
  for forced in 'echo Please log in as debian' 'eval $SSH_ORIGINAL_COMMAND </dev/null'; do
    host_run h1 "sed 's,^,command=\"$forced\" ,' /root/key >$keys"
    says "$(obstacles_join 4 --host h1 --dry-run ../oxetcd_new.deb)" '^h1: the login has ended before its command was done'
  done
  host_run h1 cp /root/key "$keys"

  printf '%s\n' '#!/bin/sh' 'exec /usr/bin/sudo "$@" </dev/null' | command install /dev/stdin "$(host_disk h1)/usr/local/bin/sudo"
  says "$(obstacles_join 4 --host h1 --dry-run ../oxetcd_new.deb)" '^h1: the step .inspect. has not confirmed its end'
  host_run h1 rm /usr/local/bin/sudo
}

scenario_obstacles_requiretty() {
  local host
  for host in h1 h3; do host_run "$host" 'echo "Defaults requiretty" >/etc/sudoers.d/tty'; done
  says "$(obstacles_join 4 --host h1,h3)" '^h1: .*Defaults:admin !requiretty' '^h3: .*Defaults:admin !requiretty'

  for host in h1 h3; do host_run "$host" 'echo "Defaults:admin !requiretty" >>/etc/sudoers.d/tty'; done
  says "$(obstacles_join 4 --host h1,h3)" '^h1: oxetcd is not installed' '^h3: oxetcd is not installed'
}

scenario_obstacles_other_etcd() {
  local data='^h1: /var/lib/etcd/default holds data of another etcd' packages='^h1: .*apt-get remove etcd-client etcd-server$'
  host_run h1 'dpkg -i /srv/debian/etcd-*.deb' >/dev/null 2>&1
  within 60 host_run h1 test -d /var/lib/etcd/default/member
  host_run h2 'touch /usr/bin/etcd /usr/bin/etcdctl'

  shop_edit site.yaml "s/$(host_address h1)/$(host_address h9)/"
  says "$(obstacles_join 4 --host h1,h2 ../oxetcd_new.deb)" "$data" "$packages" "^h1: .* but it has $(host_address h1)" \
    '^h2: /usr/bin/etcd belongs to another' '^h2: /usr/bin/etcdctl belongs to another'
  shop_edit site.yaml "s/$(host_address h9)/$(host_address h1)/"
  says "$(obstacles_join 4 --host h1)" "$data" "$packages" '^h1: oxetcd is not installed'

  # That advice was complete.
  host_run h1 'apt-get remove -y etcd-client etcd-server; mv /var/lib/etcd/default /root' >/dev/null 2>&1
  host_run h2 rm /usr/bin/etcd /usr/bin/etcdctl
  says "$(obstacles_join 0 --host h1,h2 --dry-run ../oxetcd_new.deb)" '^h1 +would change' '^h2 +would change'
}

scenario_obstacles_closed_ports() {
  local before said
  before=$(host_run h1 cksum /var/lib/dpkg/status)
  obstacles_firewall h2 'allow ssh'
  said=$(obstacles_join 4 ../oxetcd_new.deb)
  says "$said" "^h2: the login cannot reach $(host_address h2):4001 .*open TCP port 4001" \
    '^h1: .*open TCP port 7001 from h1 to h2' '^h3: .*open TCP port 7001 from h3 to h2' '^h4: .*open TCP port 4001 from h4 to h2'
  is 4 grep -c 'cannot reach' <<<"$said"
  is "$before" host_run h1 cksum /var/lib/dpkg/status

  # The login would use a tunnel, whose other end is blocked.
  obstacles_configure 'ControlPath ~/.ssh/%C'
  host_run h6 "ssh -fMN -L 14001:$(host_address h2):4001 h1" </dev/null >/dev/null 2>&1
  said=$(print_failure 4 shop_run 'ETCDCTL_PEERS=https://127.0.0.1:14001 etcdctl site join --host h2 --dry-run ../oxetcd_new.deb')
  says "$said" '^the login cannot reach 127.0.0.1:14001 .*tunnel'
  obstacles_firewall h2
  print_failure 0 shop_run 'ETCDCTL_PEERS=https://127.0.0.1:14001 etcdctl site join --host h2 --dry-run ../oxetcd_new.deb' >/dev/null
  host_run h6 ssh -O exit h1 2>/dev/null
  obstacles_configure
}

# These rules make an open port look like one without a server.
scenario_obstacles_rejected_ports() {
  local before said
  before=$(host_run h2 cksum /var/lib/dpkg/status)
  host_run h2 'iptables -I INPUT -p tcp --dport 4001 -j REJECT; iptables -I INPUT -p tcp --dport 7001 -j REJECT --reject-with tcp-reset'
  said=$(obstacles_join 4 ../oxetcd_new.deb)
  says "$said" "^h2: the login cannot reach $(host_address h2):4001 .*open TCP port 4001" \
    '^h1: .*open TCP port 7001 from h1 to h2' '^h3: .*open TCP port 7001 from h3 to h2' '^h4: .*open TCP port 4001 from h4 to h2'
  is 4 grep -c 'cannot reach' <<<"$said"
  is "$before" host_run h2 cksum /var/lib/dpkg/status
  is '' host_run h2 "ss -Hltn 'sport = :4001 or sport = :7001'"
  # Delete only these two rules, because ufw would not add its own to a flushed chain again.
  host_run h2 'iptables -D INPUT 1; iptables -D INPUT 1'
}

scenario_obstacles_noexec() {
  host_run h1 mount --bind -o noexec /var/cache /var/cache
  says "$(obstacles_join 0 --host h1 --dry-run ../oxetcd_new.deb)" '^h1 +would change +install'
  host_run h1 'umount /var/cache; test ! -e /var/lib/oxetcd-join'
}

# The person's time at a prompt does not count as silence.
scenario_obstacles_slow_prompt() {
  local typist="until grep -qs password: ~/screen; do sleep 1; done; sleep 35; echo $OBSTACLES_PASSWORD"
  obstacles_use_bastion
  typist+='; until grep -qs COMMAND_EXIT_CODE ~/screen; do sleep 1; done'
  says "$(print_failure 4 shop_run "rm -f ~/screen; ($typist) | script -qefc 'etcdctl site join --host h1' ~/screen")" 'h1: oxetcd is not installed'

  host_run h6 'echo 35 >~/delay'
  says "$(obstacles_join 4 --host h1)" '^h1: oxetcd is not installed'

  obstacles_use_bastion
  # The bastion's kernel would give up the connection after about 130 s, just before the join does.
  nsenter --target "$(host_init h5)" --net sh -c 'echo 8 >/proc/sys/net/ipv4/tcp_syn_retries'
  obstacles_firewall h1 'allow 4001'
  says "$(obstacles_join 4 --host h1,h2)" '^h1: the SSH connection has failed: no response within 140 s' '^h2: oxetcd is not installed'
  obstacles_firewall h1
  obstacles_configure
}

# `ufw limit` refuses the sixth connection within 30 s.
scenario_obstacles_limited_logins() {
  local host
  for host in h1 h2 h3; do obstacles_firewall "$host" 'limit ssh' 'allow 7001/tcp' "allow from $(host_address h6) to any port 4001"; done
  obstacles_use_bastion
  says "$(obstacles_join 0 --exclude h4 --dry-run ../oxetcd_new.deb)" '^h3 +would change'
  is 3 host_run h6 'wc -l <~/asked'

  # Another program has apt's lock until the join has said so.
  host_run h1 systemd-run --quiet --unit holder python3 -c \
    'import fcntl, signal; lock = open("/var/lib/dpkg/lock-frontend", "w"); fcntl.lockf(lock, fcntl.LOCK_EX); signal.pause()'
  obstacles_join 0 --exclude h4 ../oxetcd_new.deb '>~/said 2>&1' &
  within 300 host_run h6 'grep "^h1: waiting .*held by process [0-9]* (python3)" ~/said'
  host_run h1 systemctl stop holder
  wait $!
  says "$(host_run h6 cat /root/said)" '^h1 +changed' '^h2 +changed' '^h3 +changed' '^Logged in'
  is 6 host_run h6 'wc -l <~/asked'

  # The members run, but do not admit the new worker.
  obstacles_configure 'StdinNull yes'
  says "$(obstacles_join 4 --host h4 ../oxetcd_new.deb)" '^h4: .*open TCP port 4001 from h4 to h1' '^h4: .*from h4 to h3'
  for host in h1 h2 h3; do host_run "$host" ufw allow 4001/tcp >/dev/null; done
  says "$(obstacles_join 0 --host h4 ../oxetcd_new.deb)" '^h4 +changed'
  host_run h4 dpkg -s oxetcd >/dev/null
}
