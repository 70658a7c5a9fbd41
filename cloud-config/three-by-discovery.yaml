#cloud-config
#
# Three members, with the same document on each host. The hosts' image must have the package.
# They find each other through a further host, on which you set ETCD_DISCOVERY_ADDR=ADDRESS:8087 in
# /etc/default/etcd-discovery, and start etcd-discovery.service. Request a new URL for each cluster:
#   curl "http://DISCOVERY-HOST:8087/new?size=3"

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
