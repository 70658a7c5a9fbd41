# The case `image` of tests/system/run: hosts whose image was taken from a host on which the package had started etcd.
#
# shellcheck shell=bash

# image_take HOST: shut the host down, and make its disk the read-only layer below the overlay root of each later host.
image_take() {
  local init
  init=$(host_init "$1")
  # The hosts of the tests get this secret, but an image must not have one.
  host_run "$1" 'rm /etc/credstore/etcd.peer-secret; systemctl poweroff' || true
  wait_gone "$init"
  umount "$(host_disk "$1")"
  export HOSTS_BASE=$HOSTS_STATE/$1/upper:${HOSTS_BASE:-$(hosts_base)}
}

# image_list_identities HOST...: print each host's member or worker key, as a checksum, and the id of its member if it has one.
image_list_identities() {
  local host
  for host; do host_run "$host" 'cd /var/lib/etcd; cat key enrolment 2>/dev/null | cksum; grep -s "^id " member || true'; done
}

# image_print_cluster HOST: print the id of the host's cluster.
image_print_cluster() { host_run "$1" grep '^cluster ' /var/lib/etcd/member; }

# b9 is the source of the image. h1 and h2 have user-data, h3 has options without a name, and h4 is a worker.
# h5 and h6 have no configuration.
case_image() {
  local host peers source
  boot_new b9
  install b9
  within 20 has_voters b9 1
  source=$(image_list_identities b9)
  image_take b9

  peers=$(for host in h1 h2 h3; do echo "$(host_address "$host"):7001"; done | paste -sd,)
  for host in h1 h2 h3 h4 h5 h6; do host_make "$host"; done
  for host in h1 h2; do
    user_data "$host" <<END
#cloud-config
coreos:
  etcd: {name: \$hostname, addr: "\$private_ipv4:4001", peer-addr: "\$private_ipv4:7001", peers: "$peers", cluster-size: 3}
END
  done
  printf 'ETCD_PEERS=%s\nETCD_CLUSTER_SIZE=3\n' "$peers" >"$(host_disk h3)/etc/default/etcd"
  printf 'ETCD_PROXY=on\nETCD_PEERS=%s\n' "$peers" >"$(host_disk h4)/etc/default/etcd"
  for host in h1 h2 h3 h4 h5 h6; do host_start "$host"; done

  for host in h1 h2 h3; do within 90 has_voters "$host" 3; done
  is 'h1 h2 h3' print_names h1
  within 20 put h1 /shared yes
  within 30 host_run h4 etcdctl get /shared
  within 30 host_run h1 'etcdctl host list | grep -E "^h4 +worker"'

  for host in h5 h6; do
    within 60 has_voters "$host" 1
    is "/_etcd/machines/$host" host_run "$host" etcdctl ls /_etcd/machines
  done
  is "" uniq -d <(for host in h1 h5 h6; do image_print_cluster "$host"; done | sort)
  is "" uniq -d <({ echo "$source" && image_list_identities h1 h2 h3 h4 h5 h6; } | sort)

  # From now on, each clone keeps its own identity.
  source=$(image_list_identities h5)
  host_reboot h5
  within 20 has_voters h5 1
  is "$source" image_list_identities h5
}
