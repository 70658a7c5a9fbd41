#cloud-config
#
# For Debian, where cloud-init reads the same document and handles users, packages and files. etcd-cloudinit
# takes only the coreos section (--sections coreos, as in the packaged unit).
#
# This cluster has no access control. Every host of the private network can read and write all keys, and so decides
# what the hooks do with them. three-members.yaml has TLS and access control.

hostname: etcd-a
users:
  - default
packages:
  - curl

write_files:
  - path: /etc/credstore/etcd.cloud-config
    permissions: "0600"
    content: |
      #cloud-config
      coreos:
        etcd:
          name: $hostname
          discovery: http://discovery.example.com:8087/7f3c0d9be4a24d0e8f5ad4c6fd5a1b90
          addr: $private_ipv4:4001
          peer-addr: $private_ipv4:7001
        units:
          - name: etcd.service
            drop-ins:
              - name: 10-limits.conf
                content: |
                  [Service]
                  LimitNOFILE=65536
