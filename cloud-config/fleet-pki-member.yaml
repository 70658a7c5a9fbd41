#cloud-config
#
# One of the three members of the fleet in cloud-config/fleet.md, with your own PKI. That page fills in the @WORDS@.

write_files:
  - {path: /etc/credstore/etcd.ca, permissions: "0600", content: "@CA@"}
  - {path: /etc/credstore/etcd.cert, permissions: "0600", content: "@CERT@"}
  - {path: /etc/credstore/etcd.key, permissions: "0600", content: "@KEY@"}
  - {path: /etc/credstore/etcd.peer-secret, permissions: "0600", content: "@SECRET@"}
  - path: /etc/credstore/etcd.cloud-config
    permissions: "0600"
    content: |
      #cloud-config
      coreos:
        etcd:
          name: $hostname
          addr: $private_ipv4:4001
          peer-addr: $private_ipv4:7001
          peers: [10.0.0.1:7001, 10.0.0.2:7001, 10.0.0.3:7001]
          cluster-size: 3
        units:
          - name: etcd.service
            command: start
