# Static lists and recovery on hosts without a secret.
#
# shellcheck shell=bash

# An etcd2 document forms its cluster, and its founder rejoins after it lost its data.
case_static_list() {
  local host list
  list=$(for host in h1 h2 h3; do echo "$host=http://$(host_address "$host"):2380"; done | paste -sd,)
  for host in h1 h2 h3; do
    install_on_disk "$host"
    user_data "$host" <<END
#cloud-config
coreos:
  etcd2:
    name: $host
    advertise-client-urls: http://\$private_ipv4:4001
    initial-advertise-peer-urls: http://\$private_ipv4:2380
    initial-cluster: $list
    initial-cluster-token: lab
END
    host_start "$host"
  done
  for host in h1 h2 h3; do host_wait "$host"; done
  check_health
  within 20 put h2 /kept yes
  host_run h1 'systemctl stop etcd && rm -r /var/lib/etcd/* && systemctl start etcd'
  within 20 has_value h1 /kept yes
  check_health

  # recover prints the command for the others, and a wrong address changes nothing.
  for host in h2 h3; do host_run "$host" systemctl stop etcd; done
  # The last member to stop may transfer its leadership to h1, which shows no leader for a moment and then leads.
  # Wait for a write to fail, so that this moment is not taken for the loss of the quorum.
  put h1 /without-quorum yes && fail "a write succeeded without a quorum"
  within 20 has_no_leader h1
  host_run h1 etcdctl recover --yes | grep -F -- "--join $(host_address h1):2380 "
  host_run h2 etcdctl recover --yes --join "$(host_address h1):4001" && fail "a client port was accepted"
  host_run h2 test ! -e /var/lib/etcd/aside-1
  for host in h2 h3; do host_run "$host" etcdctl recover --yes --join "$(host_address h1):2380"; done
  check_health
}
