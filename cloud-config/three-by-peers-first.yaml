#cloud-config
#
# The first of three members with fixed addresses. It founds the cluster, so it has no peers; the other two use
# three-by-peers-others.yaml. All have the same secret, without which no host joins.

hostname: etcd-a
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
          addr: 10.0.0.11:4001
          peer-addr: 10.0.0.11:7001
          bind-addr: [10.0.0.11, 127.0.0.1]
          peer-bind-addr: 10.0.0.11
        units:
          - name: etcd.service
            command: start
