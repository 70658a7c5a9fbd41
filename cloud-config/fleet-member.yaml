#cloud-config
#
# Each of the three members of the fleet in docs/fleet.md, which also fills in the secret.

write_files:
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
          tls: managed
          secret: "@SECRET@"
        # The roles that join tokens can name. They are created once; later, use etcdctl role.
        # ${host} is the name of the calling host, so no worker can change the service of another.
        etcd-roles:
          worker: {read: [/services/*], write: ["/services/web/${host}", /locks/*, /coreos.com/updateengine/rebootlock/*]}
          balancer: {read: [/services/*]}
        units:
          - name: etcd.service
            command: start
