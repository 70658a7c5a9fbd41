#cloud-config
#
# The second of three members with fixed addresses; change the host name and the addresses for the third. It tries its
# peers for half a minute; then it exits, and systemd restarts it. All have the
# same secret, without which no host joins.

hostname: etcd-b
write_files:
  - path: /etc/credstore/etcd.peer-secret
    permissions: "0600"
    content: THE OUTPUT OF etcdctl secret new
  - path: /etc/credstore/etcd.cloud-config
    permissions: "0600"
    content: |
      #cloud-config
      coreos:
        etcd:
          name: $hostname
          addr: 10.0.0.12:4001
          peer-addr: 10.0.0.12:7001
          bind-addr: [10.0.0.12, 127.0.0.1]
          peer-bind-addr: 10.0.0.12
          peers: [10.0.0.11:7001, 10.0.0.13:7001]
          max-retry-attempts: 10
        units:
          - name: etcd.service
            command: start
