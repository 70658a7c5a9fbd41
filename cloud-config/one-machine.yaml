#cloud-config
#
# A cluster of one member, which others may join later.

coreos:
  etcd:
    # The default name is the machine id.
    name: $hostname
    addr: $private_ipv4:4001
    peer-addr: $private_ipv4:7001
  units:
    - name: etcd.service
      command: start
