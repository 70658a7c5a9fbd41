#cloud-config
#
# Each of the three members of the fleet in cloud-config/fleet.md, which also fills in the secret.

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
          metrics-addr: $private_ipv4:2381
          tls: managed
          secret: "@SECRET@"
        # The groups of this host. A member stores every secret, so give it services only if you have too few hosts.
        hooks-from: []
        # The roles of hosts and clients. They are created once; later, use etcdctl role.
        # ${host} is the name of the calling host, so no worker can change the service of another.
        etcd-roles:
          worker:
            read: [/hooks/*, /system/*, /config/web/*, /secrets/web/*, /services/*]
            write: ["/services/web/${host}", /locks/*, /coreos.com/updateengine/rebootlock/*]
          balancer: {read: [/hooks/balancer/*, /system/balancer/*, /services/*]}
          # Whoever may write /hooks or /system is root on the hosts, so CI only reads them.
          ci: {read: [/hooks/*, /system/*], write: [/config/web/*]}
        # After an update that asks for it, the hosts reboot in turn, within this window.
        locksmith: {window-start: "Thu 04:00", window-length: 1h}
        units:
          - name: etcd.service
            command: start
          - name: etcd-reboot.path
            command: start
