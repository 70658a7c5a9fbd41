#cloud-config
#
# A worker of the fleet in cloud-config/fleet.md, which also fills in the token. Its services are in fleet-keys/workers.yaml.

write_files:
  - path: /etc/credstore/etcd.cloud-config
    permissions: "0600"
    content: |
      #cloud-config
      coreos:
        etcd:
          name: $hostname
          proxy: "on"
          peers: [10.0.0.1:4001, 10.0.0.2:4001, 10.0.0.3:4001]
          join-token: "@TOKEN@"
        # The groups of this host.
        hooks-from: [/hooks/workers]
        # After an update that asks for it, the hosts reboot in turn, within this window.
        locksmith: {window-start: "Thu 04:00", window-length: 1h}
        units:
          - name: etcd.service
            command: start
          - name: etcd-reboot.path
            command: start
