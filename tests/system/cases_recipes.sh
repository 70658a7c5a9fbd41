# The case `recipes` of tests/system/run: the recipes of docs/hooks/recipes.md, on the cluster of three-hosts.md with one worker.
# The hosts get nothing but what those recipes name as their prerequisites.
#
# shellcheck shell=bash

RECIPE_HOSTS=(h1 h2 h3 h4)

# recipe_make_host HOST: create a disk with the package, nginx, nftables and its own SSH key, on which all names resolve.
recipe_make_host() {
  local other
  HOSTS_BASE=$(hosts_derive recipes-1 'systemctl disable nginx nftables; rm /etc/ssh/ssh_host_*' nginx-light nftables) \
    install_on_disk "$1"
  rm "$(host_disk "$1")/etc/credstore/etcd.peer-secret"
  chroot "$(host_disk "$1")" systemctl enable --quiet nginx
  for other in "${RECIPE_HOSTS[@]}"; do echo "$(host_address "$other") $other"; done >>"$(host_disk "$1")/etc/hosts"
  host_boot "$1"
  recipe_make_ssh_key "$1"
}

recipe_make_ssh_key() {
  host_run "$1" 'rm -f /etc/ssh/ssh_host_*; ssh-keygen -q -t ed25519 -N "" -f /etc/ssh/ssh_host_ed25519_key
    systemctl reset-failed ssh; systemctl restart ssh'
}

# recipe_join HOST FILE: apply a cloud-config that was written on h1.
recipe_join() {
  [ "$1" = h1 ] || cp -p "$(host_disk h1)/root/$2" "$(host_disk "$1")/root"
  host_run "$1" etcd-cloudinit --join "/root/$2" >/dev/null 2>&1
}

# recipe_on_all COMMAND: whether the command succeeds on every host.
recipe_on_all() {
  local host
  for host in "${RECIPE_HOSTS[@]}"; do host_run "$host" "$1" || return; done
}

# recipe_count COMMAND: print how many lines the command prints on all hosts together.
recipe_count() { recipe_on_all "$1 || true" | wc -l; }

case_recipes() { # optional
  local host
  for host in "${RECIPE_HOSTS[@]}"; do recipe_make_host "$host"; done

  guide h1 three-hosts/user-data
  guide h1 three-hosts/secret
  for host in h1 h2 h3; do recipe_join "$host" user-data.yaml; done
  within 90 guide h1 three-hosts/health

  guide h1 three-hosts/worker
  guide h1 three-hosts/token
  recipe_join h4 worker.yaml

  guide h1 three-hosts/hooks
  within 60 guide h1 three-hosts/apply
  for host in "${RECIPE_HOSTS[@]}"; do within 90 host_run h1 "etcdctl host list | grep '^$host .*motd: up to date'"; done
}

# recipe_count_serving FILE: print how many hosts complete a handshake with the certificate in that file on h1.
recipe_count_serving() {
  local host
  for host in "${RECIPE_HOSTS[@]}"; do
    if host_run h1 curl -s -o /dev/null --cacert "/root/$1" --connect-to "::$host:" https://www.example.com/; then echo "$host"; fi
  done | wc -l
}

# recipe_count_reloaded SINCE: print on how many hosts nginx has reloaded since then.
recipe_count_reloaded() { recipe_count "journalctl -u nginx --since @$1 | grep -m 1 Reloading"; }

scenario_recipes_certificate() {
  local block since
  for block in recipes/certificate-pair recipes/certificate-keys recipes/certificate-store recipes/certificate-hook recipes/certificate-install; do guide h1 "$block" >/dev/null; done
  is 4 recipe_count_serving cert.pem
  is 600 host_run h4 stat -c %a /etc/nginx/www.key

  guide h1 recipes/certificate-pair >/dev/null
  is 0 recipe_count_serving cert.pem
  guide h1 recipes/certificate-renew >/dev/null
  is 4 recipe_count_serving cert.pem
  host_run h1 cp /root/cert.pem /root/good.pem

  # One host tries a certificate with the key of another type, and no nginx loads it.
  since=$EPOCHREALTIME
  guide h1 recipes/certificate-wrong-pair >/dev/null
  guide h1 recipes/certificate-rejected >/dev/null
  is 1 recipe_count "journalctl -u etcd-hooks | grep -m 1 'The key does not fit'"
  is 0 recipe_count_reloaded "$since"
  is 4 recipe_count_serving good.pem

  # The right key completes the renewal.
  host_run h1 'cd /root; mv new-key.pem key.pem; cp cert.pem good.pem; etcdctl apply pair.yaml --undo-on-failure' >/dev/null 2>&1
  is 4 recipe_count_serving good.pem

  # A matching pair for another name passes the check, and fails the handshake on one host.
  since=$EPOCHREALTIME
  guide h1 recipes/certificate-pair www.example.com=other.example.com >/dev/null
  print_failure 5 host_run h1 etcdctl apply /root/pair.yaml --undo-on-failure >/dev/null
  is 1 recipe_count_reloaded "$since"
  is 4 recipe_count_serving good.pem
}

# recipe_reaches_web COUNT: whether h2 gets a page from that many of the other hosts.
recipe_reaches_web() {
  local host
  [ "$(for host in h1 h3 h4; do host_run h2 curl -s -m 2 -o /dev/null "http://$host/" && echo "$host"; done | wc -l)" = "$1" ]
}

# recipe_bans ADDRESS: whether all hosts have loaded a ban of the address.
recipe_bans() { recipe_on_all "nft list table inet bans | grep -qwF $1"; }

scenario_recipes_blocklist() {
  guide h1 recipes/blocklist-hook
  guide h1 recipes/blocklist-install >/dev/null

  # Neither a key that is no address, nor an address that nft reads only in quotes, blocks the other bans.
  host_run h1 'etcdctl set /config/bans/unknown x && etcdctl set /config/bans/1::2:1.2.3.4 x --ttl 3600' >/dev/null
  guide h1 recipes/blocklist-ban >/dev/null
  within 30 recipe_bans 2001:db8::1
  guide h1 recipes/blocklist-list >/dev/null

  # Debian's nftables.service flushes all rules.
  host_run h4 systemctl start nftables
  recipe_bans 203.0.113.7
  host_run h4 systemctl reload nftables
  recipe_bans 203.0.113.7
  host_reboot h4
  within 90 recipe_bans 203.0.113.7

  guide h1 recipes/blocklist-lift >/dev/null
  within 30 recipe_on_all "! nft list table inet bans | grep -qF 203.0.113.7"

  # A worker bans a member, which loses the web servers but not the cluster, until the ban expires.
  recipe_reaches_web 3
  guide h1 recipes/blocklist-grant >/dev/null
  within 30 host_run h4 etcdctl set "/config/bans/$(host_address h2)" test --ttl 3600
  within 30 recipe_bans "$(host_address h2)"
  recipe_reaches_web 0
  host_run h2 etcdctl set "/config/bans/$(host_address h2)" test --ttl 2 >/dev/null
  within 60 recipe_reaches_web 3
}

# recipe_knows_key HOST: whether all hosts know the present SSH key of that host.
recipe_knows_key() {
  recipe_on_all "grep -qxF '$1 $(cut -d ' ' -f 1,2 "$(host_disk "$1")/etc/ssh/ssh_host_ed25519_key.pub")' /etc/ssh/ssh_known_hosts"
}

scenario_recipes_ssh_host_keys() {
  local block host
  host_run h1 'mkdir -p /root/.ssh; ssh-keygen -q -t ed25519 -N "" -f /root/.ssh/id_ed25519'
  host_run h4 'mkdir -p /root/.ssh; cat >/root/.ssh/authorized_keys' <"$(host_disk h1)/root/.ssh/id_ed25519.pub"
  print_failure 255 host_run h1 ssh -o StrictHostKeyChecking=yes h4 true >/dev/null

  for block in recipes/ssh-host-keys-grant recipes/ssh-host-keys-hook recipes/ssh-host-keys-install; do guide h1 "$block" >/dev/null; done
  for host in "${RECIPE_HOSTS[@]}"; do within 60 recipe_knows_key "$host"; done
  guide h1 recipes/ssh-host-keys-list >/dev/null
  guide h1 recipes/ssh-host-keys-login >/dev/null
  print_failure 4 host_run h4 etcdctl set /hosts/ssh/h1 forged >/dev/null

  # A drained host keeps its key, and can publish a new one.
  host_run h1 etcdctl host drain h4 >/dev/null
  host_run h1 etcdctl get /hosts/ssh/h4 >/dev/null
  guide h1 recipes/ssh-host-keys-login >/dev/null
  recipe_make_ssh_key h4
  guide h4 recipes/ssh-host-keys-replace
  within 60 recipe_knows_key h4
  guide h1 recipes/ssh-host-keys-login >/dev/null
  host_run h1 etcdctl host resume h4 >/dev/null
}

# recipe_count_reports SINCE: print how often the job has run since then, on all hosts together.
recipe_count_reports() { recipe_count "journalctl -t etcdctl -o cat --since @$1 | grep '^The report was made'"; }

scenario_recipes_nightly_job() {
  local since
  guide h1 recipes/nightly-job-hook
  guide h1 recipes/nightly-job-install >/dev/null
  guide h1 recipes/nightly-job-start
  within 30 guide h1 recipes/nightly-job-first
  within 30 guide h1 recipes/nightly-job-second
  is 1 recipe_count_reports 0
  guide h1 recipes/nightly-job-time >/dev/null
  print_failure 5 host_run h1 etcdctl set /config/report/time 25:00 --undo-on-failure >/dev/null
  within 30 recipe_on_all 'systemctl show -p TimersCalendar report.timer | grep -q 04:30:00'

  # The timers themselves fire on all hosts, after the cluster has forgotten the trial.
  host_run h1 etcdctl rm /locks/report/_succeeded >/dev/null
  since=$EPOCHREALTIME
  host_run h1 etcdctl set /config/report/time '*:*:0/10' --wait >/dev/null 2>&1
  within 120 recipe_on_all "journalctl -u report --since @$since | grep -q Finished"
  is 1 recipe_count_reports "$since"
  host_run h1 etcdctl rm /config/report/time >/dev/null
}

scenario_recipes_all_hosts() {
  guide h1 recipes/all-hosts-hook
  guide h1 recipes/all-hosts-install >/dev/null
  guide h1 recipes/all-hosts-run >/dev/null

  host_run h4 systemctl stop nginx
  guide h1 recipes/all-hosts-failure >/dev/null

  # A retry of the failure would come before the next write of the key.
  host_run h1 etcdctl set /run/is-active etcd --wait >/dev/null
  is 1 recipe_count "journalctl -u etcd-hooks -o cat | grep -w 'inactive\$'"
  host_run h4 systemctl start nginx
}

# recipe_add_app HOST: install a program that shows its password in /health, if /etc/db-passwords has that password.
recipe_add_app() {
  command install /dev/stdin "$(host_disk "$1")/usr/local/bin/app" <<'END'
#!/usr/bin/perl
use IO::Socket::INET;
my $server = IO::Socket::INET->new(LocalAddr => '127.0.0.1:8000', Listen => 8, ReuseAddr => 1) or die $!;
while (my $client = $server->accept) {
  while (<$client>) { last if /^\r$/ }
  open my $accepted, '<', '/etc/db-passwords' or die $!;
  my $status = (grep { $_ eq "$ENV{DB_PASSWORD}\n" } <$accepted>) ? 200 : 503;
  print $client "HTTP/1.0 $status Login\r\n\r\n$ENV{THREADS} $ENV{DB_PASSWORD}\n";
}
END
}

# recipe_accept PASSWORD...: let the application's database accept these passwords.
recipe_accept() {
  local host
  for host in "${RECIPE_HOSTS[@]}"; do printf '%s\n' "$@" >"$(host_disk "$host")/etc/db-passwords"; done
}

recipe_save_password() { printf '%s\n' "$1" >"$(host_disk h1)/root/password.txt"; }

# recipe_count_apps THREADS PASSWORD: print on how many hosts the application is healthy with these values.
recipe_count_apps() { recipe_on_all 'curl -fs http://127.0.0.1:8000/health || true' | grep -cxF "$*" || true; }

# recipe_count_restarted SINCE: print on how many hosts the application has started since then.
recipe_count_restarted() { recipe_count "journalctl -u app --since @$1 | grep -m 1 Started"; }

scenario_recipes_environment() {
  local host block since change new="it's a \"new\" \$word \\ #1"
  for host in "${RECIPE_HOSTS[@]}"; do recipe_add_app "$host"; done
  recipe_accept old-word
  recipe_save_password old-word
  for block in recipes/environment-store recipes/environment-hook recipes/environment-install; do guide h1 "$block" >/dev/null; done
  is 4 recipe_count_apps 4 old-word
  is 600 host_run h4 stat -c %a /etc/app.env

  recipe_accept old-word "$new"
  recipe_save_password "$new"
  guide h1 recipes/environment-rotate >/dev/null
  recipe_accept "$new"
  is 4 recipe_count_apps 4 "$new"

  since=$EPOCHREALTIME
  recipe_save_password wrong-word
  change=$(guide h1 recipes/environment-wrong | sed -n 's/^Change \([0-9]*\) failed.*/\1/p')
  is 1 recipe_count_restarted "$since"
  is 4 recipe_count_apps 4 "$new"
  guide h1 outcomes/show "show 9=show $change" "change 9=change $change" "by 10=by $((change + 1))" >/dev/null
  is 0 recipe_count "{ journalctl -u 'etcd*'; etcdctl history --show $change; } 2>&1 | grep -e old-word -e wrong-word"

  # A change stays on one host until the pause ends.
  since=$EPOCHREALTIME
  guide h1 rollouts/try >/dev/null
  within 30 guide h1 rollouts/override
  within 90 guide h1 rollouts/tried
  is 1 recipe_count_restarted "$since"
  is "8 $new" host_run h2 curl -fs http://127.0.0.1:8000/health
  guide h1 rollouts/approve >/dev/null
  is 4 recipe_count_apps 8 "$new"
}

# recipe_logs_in KEY HOST: whether that private key on h1 logs in as root.
recipe_logs_in() {
  host_run h1 ssh -i "/root/$1" -F none -o IdentitiesOnly=yes -o BatchMode=yes -o StrictHostKeyChecking=no \
    -o UserKnownHostsFile=/dev/null "$2" true 2>/dev/null
}

# recipe_count_logins KEY HOST...: print how many of the hosts accept that key.
recipe_count_logins() {
  local host
  for host in "${@:2}"; do if recipe_logs_in "$1" "$host"; then echo "$host"; fi; done | wc -l
}

# recipe_switch_off HOST: crash a host, and wait until the cluster knows.
recipe_switch_off() {
  host_crash "$1"
  within 60 host_run h1 "etcdctl host list | grep '^$1 .*silent'"
}

# recipe_boot_without KEY HOST: boot a host, first without a network, and check that it refuses the key all the time.
recipe_boot_without() {
  local since=$EPOCHREALTIME fingerprint
  fingerprint=$(host_run h1 ssh-keygen -lf "/root/$1.pub" | cut -d ' ' -f 2)
  host_cut "$2"
  host_start "$2"
  # shellcheck disable=SC2016 # The host expands it.
  within 90 host_run "$2" 'systemctl is-active ssh && test "$(systemctl show -P MainPID etcd)" != 0'
  host_run "$2" test ! -e /root/.ssh/authorized_keys2

  host_heal "$2"
  within 120 recipe_tries_before_bob "$1" "$2"
  is 0 recipe_count_logins "$1" "$2"
  is "" host_run "$2" "journalctl -u ssh --since @$since | grep Accepted | grep -F '$fingerprint' || true"
}

# recipe_tries_before_bob KEY HOST: try to log in with the key, and return whether Bob can log in.
recipe_tries_before_bob() {
  recipe_logs_in "$1" "$2" || true
  recipe_logs_in bob "$2"
}

scenario_recipes_team() {
  local key
  for key in ann ann-laptop bob eve; do host_run h1 ssh-keygen -q -t ed25519 -N '' -f "/root/$key"; done
  host_run h1 'cd /root; cat ann-laptop.pub >>ann.pub'
  guide h1 recipes/team-hook
  guide h1 recipes/team-install >/dev/null
  is 0 recipe_count_logins ann h4

  # A value that is no SSH key blocks neither an addition nor a removal.
  host_run h1 'printf "no key\r\nssh-ed25519 \001\n" | etcdctl set /config/team/typo --wait' >/dev/null 2>&1
  for key in bob eve; do guide h1 recipes/team-add "ann=$key" >/dev/null; done
  guide h1 recipes/team-add >/dev/null
  for key in ann ann-laptop; do is 4 recipe_count_logins "$key" "${RECIPE_HOSTS[@]}"; done

  recipe_switch_off h4
  guide h1 recipes/team-remove >/dev/null
  for key in ann ann-laptop; do is 0 recipe_count_logins "$key" h1 h2 h3; done
  recipe_boot_without ann-laptop h4
  within 60 guide h1 recipes/team-confirm

  # A member still has the removed key in its own store when it boots.
  recipe_switch_off h3
  host_run h1 etcdctl rm /config/team/eve --wait >/dev/null 2>&1
  recipe_boot_without eve h3
  is 4 recipe_count_logins bob "${RECIPE_HOSTS[@]}"
}
