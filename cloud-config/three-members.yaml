#cloud-config
#
# Three members with TLS and a hook, with the same document on each host. The hosts' image must have the package.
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
          peer-addr: $private_ipv4:7001
          peers: [10.0.0.1:7001, 10.0.0.2:7001, 10.0.0.3:7001]
          cluster-size: 3
          tls: managed
          secret: "@SECRET@"
        hooks:
          - name: motd
            key: /message
            templates:
              - {dest: /etc/motd, inline: "{{ get('/message', 'Welcome') }}\n"}
            verify: grep -q . /etc/motd
            verify-timeout: 2
            on-failure: rollback
            rollout: {at-once: 1}
        units:
          - {name: etcd.service, command: start}
