#cloud-config
#
# The load balancer of the fleet in cloud-config/fleet.md, which also fills in the token. Its service is in fleet-keys/balancer.yaml.

# The hook retries until nginx is installed.
packages: [nginx-light]

write_files:
  - path: /etc/credstore/etcd.cloud-config
    permissions: "0600"
    content: |
      #cloud-config
      coreos:
        etcd:
          name: $hostname
          proxy: readonly
          peers: [10.0.0.1:4001, 10.0.0.2:4001, 10.0.0.3:4001]
          join-token: "@TOKEN@"
        # The groups of this host.
        hooks-from: [/hooks/balancer]
        units:
          - name: etcd.service
            command: start
