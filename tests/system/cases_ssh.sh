# The case `ssh` of tests/system/run: `etcdctl site join` on the bare hosts of the case `shop`, as a user of sudo.
#
# shellcheck shell=bash

SSH_PASSWORD='a "long" pass word'

# ssh_add_user HOST: let the laptop log in only as `admin`. On h3, sudo asks for a password.
ssh_add_user() {
  local tag=NOPASSWD
  [ "$1" != h3 ] || tag=PASSWD
  host_run "$1" "set -e; rm -rf /root/.ssh; useradd -m admin; echo 'admin:$SSH_PASSWORD' | chpasswd
    echo 'admin ALL=(ALL) $tag: ALL' >/etc/sudoers.d/admin
    install -D -m 644 /dev/stdin /home/admin/.ssh/authorized_keys" <"$(host_disk h6)/root/.ssh/id_ed25519.pub"
}

# ssh_install_host HOST [BASE]: boot a bare host, in place of any that had its name.
ssh_install_host() {
  host_end "$1"
  shop_make_host "$@"
  host_boot "$1"
  ssh_add_user "$1"
}

# ssh_join STATUS [ARGUMENT]...: print the output of the command, and check its status. Its process ID is in ~/pid.
ssh_join() { print_failure "$1" shop_run "echo \$\$ >~/pid; exec etcdctl site join ${*:2} <<<'$SSH_PASSWORD'"; }

# ssh_repack NAME CONTROL [POSTINST]: give the laptop the package NAME.deb, with these two files edited by sed.
ssh_repack() {
  local tree=$HOSTS_STATE/h6/tree
  dpkg-deb --raw-extract "$SYSTEM_DEB" "$tree"
  sed -i "$2" "$tree/DEBIAN/control"
  sed -i "${3-}" "$tree/DEBIAN/postinst"
  dpkg-deb -Znone --build "$tree" "$(host_disk h6)/root/$1.deb" >/dev/null
  rm -r "$tree"
}

# ssh_misdirect FILE: give the members in a site file the client port 4999, on which nothing listens.
ssh_misdirect() { shop_edit "$1" '/^members:/s/\([0-9]\)\([,}]\)/\1:4999\2/g'; }

# ssh_alias NAME [HOST]: let the laptop's `ssh NAME` reach this host, or no longer any other.
ssh_alias() {
  local file
  file=$(host_disk h6)/root/.ssh/config
  sed -i "/^Host $1$/,+1d" "$file"
  [ -z "${2-}" ] || printf 'Host %s\nHostName %s\n' "$1" "$(host_address "$2")" >>"$file"
}

# ssh_print_state HOST...: print all that a needless installation, join or login would alter.
ssh_print_state() {
  local host
  for host; do
    host_run "$host" 'systemctl show -P InvocationID etcd etcd-hooks; find /etc /var/lib/dpkg/status -type f -printf "%p %C@\n" | sort | cksum'
  done
  host_run h6 'cat ~/.config/etcdctl/sites/production/* | cksum'
}

ssh_check_refusals() {
  local before
  host_run h2 'mkdir -p /var/lib/etcd/default/member/snap; echo keys >/var/lib/etcd/default/member/snap/db'
  before=$(ssh_print_state h1 h2 h3 h4)

  # One run names all faulty hosts, and spares h1, which has no fault.
  host_cut h4
  shop_edit site.yaml "s/$(host_address h3)/$(host_address h9)/"
  says "$(ssh_join 4 ../oxetcd_new.deb)" 'no host was changed' '^h2: /var/lib/etcd/default holds data of another etcd' \
    "^h3: .* but it has $(host_address h3)" '^h4: the SSH connection has failed'
  shop_edit site.yaml "s/$(host_address h9)/$(host_address h3)/"
  host_heal h4

  ssh_repack foreign 's/^Architecture: .*/Architecture: s390x/'
  says "$(ssh_join 4 --host h1 ../foreign.deb)" "architecture s390x, but this host has $(dpkg --print-architecture)"
  says "$(ssh_join 0 --host h1 --dry-run ../foreign.deb ../oxetcd_new.deb)" '^h1 +would change +install .*, join as a member'
  says "$(ssh_join 4 --host h1)" '^h1: oxetcd is not installed'
  says "$(SSH_PASSWORD=wrong ssh_join 4 --host h3)" '^h3: cannot become root'
  shop_run 'head -c 100000 ../oxetcd_new.deb >../cut.deb'
  says "$(ssh_join 4 --host h1 ../cut.deb)" '^h1: cannot unpack the package'

  is "$before" ssh_print_state h1 h2 h3 h4
  host_run h2 rm -r /var/lib/etcd
}

# ssh_interrupt_at HOST PATH: begin to join, and send SIGINT once a host has this file.
ssh_interrupt_at() {
  local job
  says "$(ssh_join 130 ../oxetcd_new.deb)" 'interrupted.*again' &
  job=$!
  within 400 test -e "$(host_disk "$1")$2"
  host_run h6 "kill -INT $(cat "$(host_disk h6)/root/pid")"
  wait "$job"
}

ssh_check_no_change() {
  local before
  before=$(ssh_print_state h1 h2 h3 h4)
  is 4 grep -c '^h. *unchanged$' <<<"$(ssh_join 0 ../oxetcd_new.deb)"
  is "$before" ssh_print_state h1 h2 h3 h4
}

case_ssh() { # optional
  local host secret
  shop_boot
  for host in h1 h2 h3 h4; do ssh_add_user "$host"; done
  echo 'User admin' >>"$(host_disk h6)/root/.ssh/config"
  guide h6 tutorial/init >/dev/null
  ssh_check_refusals

  # The first run ends while dpkg works and h1 waits for its peers. The second one ends after the login.
  ssh_interrupt_at h2 /usr/libexec/oxetcd
  ssh_interrupt_at h6 /root/.config/etcdctl/sites/production/etcd.ca
  ssh_join 0 ../oxetcd_new.deb >/dev/null
  shop_guide tutorial/start
  within 30 shop_serves h4 h2 h3
  ssh_check_no_change

  # sudo logs each command line.
  secret=$(host_run h6 cat /root/.config/etcdctl/sites/production/fleet.secret)
  for host in h3 h4; do
    host_run "$host" 'test ! -e /var/cache/oxetcd-join && journalctl --all >/root/journal'
    grep -q COMMAND= "$(host_disk "$host")/root/journal"
    ! grep -F -e "$secret" -e oxetcd1. -e "$SSH_PASSWORD" "$(host_disk "$host")/root/journal" || fail "$host has logged a secret"
  done
}

# ssh_call_v3 HOST PATH [OPTION]...: send a request from the laptop to a member's v3 address, as the client db.
ssh_call_v3() {
  shop_run "cd ~/db; curl --cacert etcd.ca --cert etcd.cert --key etcd.key ${*:3} https://$(host_address "$1"):2379$2"
}

# The site opens the v3 address, and admits a client that the cluster has forgotten.
scenario_ssh_client() {
  local before host put='-d {\"key\":\"L3NlcnZpY2UvYQ==\"}'
  # Keep the groups at the end of the file, where the later scenarios add theirs.
  shop_edit site.yaml '/^groups:/i clients: {db: {write: [/service/*]}}'
  shop_run 'etcdctl site login --accept-client db; etcdctl host add db --role production.client.db --dir ~/db
    install -D -m 644 ~/db/etcd.cert clients/db.cert' >/dev/null
  shop_edit site.yaml '/^clients:/s,]},]\, certificate: clients/db.cert},'
  ssh_check_no_change

  # Neither a taken port nor a refused client lets a member restart.
  shop_edit site.yaml '/^groups:/i v3-port: 8000'
  shop_run 'etcdctl host forget db; etcdctl role grant production.client.db --path /other --read' >/dev/null
  before=$(ssh_print_state h1 h2 h3)
  says "$(ssh_join 4 --accept-client db)" 'no host was changed' '^h2: python3 listens at port 8000' '^client db: the role .* already exists'
  is "$before" ssh_print_state h1 h2 h3

  shop_edit site.yaml '/^v3-port:/s/8000/2379/'
  shop_run 'etcdctl role remove production.client.db' >/dev/null
  says "$(ssh_join 0 --accept-client db --dry-run)" '^h1 +would change .*set v3-addr to .*:2379' '^The client db would have .*: write /service/\*$'
  says "$(ssh_join 0 --accept-client db)" '^h1 +changed' '^h3 +changed' '^h4 +unchanged' '^Enrolled the client db .*: write /service/\*$'
  for host in h1 h2 h3; do
    says "$(ssh_call_v3 "$host" /version)" '"etcdserver": ?"3'
    says "$(ssh_call_v3 "$host" /v3/kv/put "$put")" revision
  done
  ssh_check_no_change
  print_failure 0 shop_run 'etcdctl plan --strict' >/dev/null

  # The port of an enrolled client closes only on purpose.
  shop_edit site.yaml '/^v3-port:/s/2379/off/'
  says "$(print_failure 4 shop_run 'etcdctl plan --strict')" 'site join will close the v3 address'
  says "$(ssh_join 4)" 'no host was changed' '^h1: .v3-port. would close port 2379, .*: db;'
  says "$(ssh_join 0 --close-v3-port --dry-run)" '^h1 +would change .*change v3-addr from .*:2379 to off'
  says "$(ssh_call_v3 h1 /v3/kv/put "$put")" revision

  # An omission closes nothing.
  shop_edit site.yaml /^v3-port:/d
  says "$(ssh_join 0)" '^h1 +unchanged' '^warning: h1: its cloud-config has v3-addr'
  shop_edit site.yaml '/^groups:/i v3-port: 2379'
}

scenario_ssh_rebuilt_hosts() {
  ssh_install_host h1
  ssh_install_host h4
  says "$(ssh_join 0 ../oxetcd_new.deb)" '^h1 +changed' '^h2 +unchanged' '^h3 +unchanged' '^h4 +changed'
  print_failure 0 shop_run 'etcdctl cluster-health; etcdctl apply --accept-key h4' >/dev/null
  within 30 shop_serves h4 h2 h3

  host_reboot h2
  within 90 shop_run 'etcdctl status shop; etcdctl cluster-health'
  ssh_check_no_change
}

# The alias of a new host leads to one that serves, as after copying a block in ~/.ssh/config.
scenario_ssh_mistaken_alias() {
  local before options said mismatch='^h5: .ssh h5. reaches the machine that has joined as h4; check h5 in ~/.ssh/config'
  ssh_repack trial 's/^Version: .*/&+trial/'
  echo '  spare: {hosts: [h5]}' >>"$(shop_path site.yaml)"
  before=$(ssh_print_state h1 h4)
  shop_start_load

  ssh_alias h5 h4
  for options in '' --dry-run ../trial.deb; do
    says "$(ssh_join 4 --host h5 "$options")" 'no host was changed' "$mismatch"
  done
  says "$(ssh_join 4)" '^h5: .*same machine as for h4; check ~/.ssh/config'

  # The site's file no longer has the old name, but the machine still runs its service.
  shop_edit site.yaml 's/\[h4\]/[h7]/'
  says "$(ssh_join 4 --host h5)" "$mismatch"
  shop_edit site.yaml 's/\[h7\]/[h4]/'

  ssh_alias h5 h1
  for options in '' --change-site; do
    said=$(ssh_join 4 --host h5 "$options")
    says "$said" "${mismatch/h4/h1}"
    ! grep -E 'mv |move ' <<<"$said" || fail "it advises moving a member's data"
  done
  is "$before" ssh_print_state h1 h4

  # The machine is also recognized if its cloud-config was edited, or moved away.
  ssh_alias h5 h4
  host_run h4 'cp -p /etc/credstore/etcd.cloud-config /root; echo "# mine" >>/etc/credstore/etcd.cloud-config'
  says "$(ssh_join 4 --host h5 ../trial.deb)" "$mismatch"
  host_run h4 rm /etc/credstore/etcd.cloud-config
  says "$(ssh_join 4 --host h5)" "$mismatch"
  host_run h4 mv /root/etcd.cloud-config /etc/credstore

  shop_check_no_outage
  ssh_alias h5
  shop_edit site.yaml /spare:/d
}

# The steps of docs/operate/hosts.md rename a worker. --change-site does so without them.
scenario_ssh_renamed_worker() {
  ssh_install_host h5
  echo '  spare: {hosts: [h5], services: [shop], vars: {version: spare}}' >>"$(shop_path site.yaml)"
  ssh_join 0 --host h5 ../oxetcd_new.deb >/dev/null
  says "$(print_failure 0 shop_run 'echo n | etcdctl apply')" 'nobody was asked'

  shop_edit site.yaml /spare:/d
  print_failure 0 shop_run 'etcdctl apply' >/dev/null
  echo '  spare: {hosts: [h7], services: [shop], vars: {version: spare}}' >>"$(shop_path site.yaml)"
  ssh_alias h7 h5
  says "$(ssh_join 0 --host h7)" '^h7 +changed +join as a worker, give up the name h5'
  print_failure 0 shop_run 'etcdctl apply; etcdctl host forget h5' >/dev/null
  says "$(host_run h6 curl http://h5:8000/)" 'spare on h7'

  shop_edit site.yaml 's/\[h7\]/[h8]/'
  ssh_alias h8 h5
  says "$(ssh_join 4 --host h8)" 'has joined as h7.*--host h8 --change-site'
  says "$(ssh_join 0 --host h8 --change-site)" '^h8 +changed .*give up the name h7'

  shop_edit site.yaml /spare:/d
  host_end h5
  within 90 shop_run 'etcdctl host forget h7'
  within 90 shop_run 'etcdctl host forget h8'
  print_failure 0 shop_run 'etcdctl apply' >/dev/null
  within 30 shop_serves h4 h2 h3
}

# The site's cloud-config replaces an edited one, whose hook therefore ends.
scenario_ssh_replaced_hooks() {
  host_run h2 'cp /etc/credstore/etcd.cloud-config /root/own.yaml
    echo "  exec-watch: [{name: mine, key: /mine, command: [/bin/true]}]" >>/root/own.yaml
    etcd-cloudinit --join /root/own.yaml' 2>/dev/null
  within 60 shop_run 'etcdctl host show h2 | grep -w mine'

  host_run h2 rm /etc/credstore/etcd.cloud-config
  says "$(ssh_join 0 --timeout 60 --host h2)" '^h2 +changed'
  host_run h2 test ! -e /etc/etcd/hooks.d/mine.yaml
  ssh_check_no_change
}

scenario_ssh_added_rpm_host() {
  local rpm before
  rpm=$(echo "${SYSTEM_DEB%/*}"/oxetcd-*.rpm)
  ssh_install_host h5 "$(hosts_derive rpm-sudo-1 true rpm sudo)"
  register_system h5 "$rpm"
  cp "$rpm" "$(host_disk h6)/root/oxetcd.rpm"
  echo '  spare: {hosts: [h5]}' >>"$(shop_path site.yaml)"

  says "$(ssh_join 4 --host h1 ../oxetcd.rpm)" 'does not use .rpm'
  says "$(ssh_join 0 --host h5 ../oxetcd.rpm)" '^h5 +changed +install .*, join as a worker'
  says "$(shop_run 'etcdctl host list')" '^h5 +worker'
  before=$(ssh_print_state h5)
  says "$(ssh_join 0 --host h5 ../oxetcd.rpm)" '^h5 +unchanged'
  is "$before" ssh_print_state h5

  host_end h5
  shop_edit site.yaml /spare:/d
  shop_run 'etcdctl host forget h5' >/dev/null
}

# A second site shares the members, of which h1 runs no service. Its newer package must reach only its own host.
scenario_ssh_staging() {
  local before
  ssh_install_host h5
  shop_write staging.yaml <<END
name: staging
$(grep ^members: "$(shop_path site.yaml)")
groups:
  trial: {hosts: [h5], services: [shop], vars: {version: staged}}
END
  shop_guide deploy/staging-login
  ssh_repack trial 's/^Version: .*/&+trial/'
  before=$(ssh_print_state h1 h2 h3 h4)

  says "$(ssh_join 4 --site staging.yaml --host h1 ../trial.deb)" '^h1: it has joined as a member of the site production'
  shop_edit staging.yaml 's/\[h5\]/[h5, h1]/'
  says "$(ssh_join 4 --site staging.yaml ../trial.deb)" 'no host was changed' '^h1: it has joined as a member of the site production'
  shop_edit staging.yaml 's/\[h5, h1\]/[h5]/'

  ssh_misdirect staging.yaml
  says "$(ssh_join 4 --site staging.yaml ../trial.deb)" '^h1: it is a member of the site production, but no member that responds'
  shop_edit staging.yaml 's/:4999//g'

  says "$(ssh_join 0 --site staging.yaml ../trial.deb)" '^h1 +skipped +it is a member of the site production' '^h3 +skipped' \
    '^h5 +changed +install .*trial, join as a worker'
  is "$before" ssh_print_state h1 h2 h3 h4
  print_failure 0 shop_run 'etcdctl apply staging.yaml' >/dev/null
  says "$(host_run h6 curl http://h5:8000/)" 'staged on h5'

  # A reinstalled member still belongs to production.
  ssh_install_host h1
  local doubt='it names no site, and the site production shares these members; .*--host h1'
  says "$(ssh_join 0 --site staging.yaml ../trial.deb)" "^h1 +skipped +$doubt"
  says "$(ssh_join 0 --site staging.yaml --exclude h2,h3 ../trial.deb)" "^h1 +skipped +$doubt"
  says "$(ssh_join 0 --site staging.yaml --host h1 --dry-run ../trial.deb)" '^h1 +would change'
  shop_edit staging.yaml 's/\[h5\]/[h5, h1]/'
  says "$(ssh_join 4 --site staging.yaml ../trial.deb)" 'no host was changed' "^h1: $doubt"
  says "$(ssh_join 0 ../oxetcd_new.deb)" '^h1 +changed'

  host_end h5
  shop_run 'etcdctl host forget h5; rm staging.yaml' >/dev/null
}

# A running member whose cloud-config was moved away must not restart while the quorum needs it, and must keep its services.
scenario_ssh_moved_document() {
  ssh_repack trial 's/^Version: .*/&+trial/'
  host_run h1 mv /etc/credstore/etcd.cloud-config /root
  host_cut h3
  within 60 shop_run '! etcdctl cluster-health'
  says "$(ssh_join 5 --timeout 20 --host h1 ../trial.deb)" 'quorum; first repair or remove h3'

  # Without a view of the cluster, the host's own answer must protect it.
  ssh_misdirect site.yaml
  says "$(ssh_join 4 --host h1 ../trial.deb)" '^h1: it runs in a cluster'
  shop_edit site.yaml 's/:4999//g'

  host_heal h3
  host_run h1 mv /root/etcd.cloud-config /etc/credstore
  within 60 shop_run 'etcdctl cluster-health'

  ssh_repack stopping 's/^Version: .*/&+stopping/' '2a systemctl stop shop'
  within 60 shop_run 'etcdctl status shop'
  host_run h2 mv /etc/credstore/etcd.cloud-config /root
  says "$(ssh_join 5 --timeout 20 --host h2 ../stopping.deb)" 'stopped at h2: .*shop was healthy'
  host_run h2 systemctl start shop
  says "$(ssh_join 0 --allow-older --host h2 ../oxetcd_new.deb)" '^h2 +changed'
  within 30 shop_serves h4 h2 h3
}

# A stopped member must not take another fleet's secret, but the members must take the successor of their own.
scenario_ssh_other_secret() {
  local before
  shop_run 'etcdctl secret new >../other.secret'
  host_run h1 systemctl stop etcd
  before=$(ssh_print_state h1)

  ssh_misdirect site.yaml
  says "$(ssh_join 4 --host h1 --secret-file ../other.secret)" 'no host was changed' '^h1: it has joined with another secret'
  shop_edit site.yaml 's/:4999//g'
  is "$before" ssh_print_state h1

  host_run h1 systemctl start etcd
  within 60 shop_run 'etcdctl cluster-health'
  print_failure 0 shop_run 'etcdctl site replace-secret --yes --force' >/dev/null
  host_run h1 systemctl stop etcd
  says "$(ssh_join 0 ../oxetcd_new.deb)" '^h1 +changed'
  ssh_check_no_change
}

# A login that fails after a member has changed must not look like a refusal, which changes nothing.
scenario_ssh_failed_login() {
  shop_run 'etcdctl host add bob --role production.plan --dir ~/bob' >/dev/null
  ssh_install_host h1
  says "$(ssh_join 1 --name h4 ../oxetcd_new.deb)" 'h4 is a host of the site'
  says "$(ssh_join 5 --name bob ../oxetcd_new.deb)" 'stopped at the login: bob '
  says "$(ssh_join 0 ../oxetcd_new.deb)" '^h1 +unchanged'
}

# The package's etcd does not start. It must reach only one member, however often the command runs.
scenario_ssh_bad_upgrade() {
  local broken
  ssh_repack bad 's/^Version: .*/&+bad/' '2a cp --remove-destination /bin/false /usr/bin/etcd'
  broken=$(ssh_join 5 --timeout 10 ../bad.deb | sed -n 's/.*stopped at \(h[123]\): etcd is not ready.*/\1/p')
  says "$(ssh_join 5 --timeout 10 ../bad.deb)" "stopped at $broken:"
  says "$(ssh_join 5 --exclude "$broken" ../bad.deb)" "quorum; first repair or remove $broken"

  is 3 grep -c ' unchanged$' <<<"$(ssh_join 0 --allow-older ../oxetcd_new.deb)"
  within 30 shop_run 'etcdctl cluster-health; etcdctl status .'
}

# A service that was already down does not stop an upgrade, but one that the upgrade breaks does.
scenario_ssh_broken_service() {
  ssh_repack stopping 's/^Version: .*/&+stopping/' '2a systemctl stop shop'
  host_run h2 'systemctl stop shop; echo "# mine" >>/etc/credstore/etcd.cloud-config'
  within 30 shop_serves h4 h3
  says "$(ssh_join 0 --host h2 --dry-run ../stopping.deb)" '^h2 +would change' '^warning: h2: .*shop'
  says "$(ssh_join 0 --host h2 ../stopping.deb)" '^h2 +changed' '^warning: h2: .*shop' '^warning: h2: its cloud-config was edited'
  host_run h2 'grep -qx "# mine" /etc/credstore/etcd.cloud-config && systemctl start shop'

  says "$(ssh_join 5 --timeout 20 --host h3,h4 ../stopping.deb)" 'stopped at h3: .*shop was healthy'
  says "$(ssh_join 5 --host h3,h4 ../stopping.deb)" 'stopped at h3: it already has this package'
  is "Version: $(dpkg-deb --field "$SYSTEM_DEB" Version)" host_run h4 'dpkg -s oxetcd | grep ^Version'
  host_run h3 systemctl start shop
}

# The host crashes while dpkg configures the package.
scenario_ssh_crash() {
  local job
  ssh_repack slow 's/^Version: .*/&+slow/' '2a if mkdir /root/reached; then sleep 600; fi'
  says "$(ssh_join 5 --host h4 ../slow.deb)" 'stopped at h4: the SSH connection has failed' &
  job=$!
  within 200 test -e "$(host_disk h4)/root/reached"
  host_crash h4
  wait "$job"

  host_boot h4
  says "$(ssh_join 0 --host h4 ../slow.deb)" '^h4 +changed'
  is '' host_run h4 dpkg --audit
}
