#cloud-config
#
# A cluster of one member, which others may join later.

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
