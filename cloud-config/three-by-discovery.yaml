#cloud-config
#
# Three members, with the same document on each host. The hosts' image must have the package.
# They find each other through a further host, on which you set ETCD_DISCOVERY_ADDR=ADDRESS:8087 in
# /etc/default/etcd-discovery, and start etcd-discovery.service. Request a new URL for each cluster:
#   curl "http://DISCOVERY-HOST:8087/new?size=3"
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
          name: $hostname
          discovery: http://discovery.example.com:8087/7f3c0d9be4a24d0e8f5ad4c6fd5a1b90
          addr: $private_ipv4:4001
          peer-addr: $private_ipv4:7001
        units:
          - name: etcd.service
            command: start
