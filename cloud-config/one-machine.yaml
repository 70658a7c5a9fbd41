#cloud-config
#
# A cluster of one member, which others may join later.
#
# This cluster has no access control. Every host of the private network can read and write all keys, and so decides
# what the hooks do with them. three-members.yaml has TLS and access control.

write_files:
  - path: /etc/credstore/etcd.cloud-config
    permissions: "0600"
    content: |
      #cloud-config
      coreos:
        etcd:
          # The default name is the machine id.
          name: $hostname
          addr: $private_ipv4:4001
          peer-addr: $private_ipv4:7001
        units:
          - name: etcd.service
            command: start
