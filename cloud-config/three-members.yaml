#cloud-config
#
# Three members with TLS, which take their hooks from keys, with the same document on each host. The hosts' image must have the package.
# Fill in their addresses, and a secret from etcdctl secret new.

write_files:
  - path: /etc/credstore/etcd.cloud-config
    permissions: "0600"
    content: |
      #cloud-config
      coreos:
        etcd:
          name: $hostname
          addr: $private_ipv4:4001
          v3-addr: $private_ipv4:2379
          peer-addr: $private_ipv4:7001
          peers: [10.0.0.1:7001, 10.0.0.2:7001, 10.0.0.3:7001]
          cluster-size: 3
          tls: managed
          secret: "@SECRET@"
        hooks-from: [/hooks/all]
        etcd-roles:
          worker:
            read: [/hooks/*, /config/*, /message*]
            write: [/services/*, /locks/*, /coreos.com/updateengine/rebootlock/*]
          app: {read: [/config/*, /services/*], write: [/app/*]}
        units:
          - {name: etcd.service, command: start}
