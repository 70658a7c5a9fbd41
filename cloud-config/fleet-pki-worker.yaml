#cloud-config
#
# A worker of the fleet in cloud-config/fleet.md, with your own PKI. That page fills in the @WORDS@. It runs an announced web
# service, and is a candidate for a job that runs on one host at a time.

write_files:
  # With these the proxy connects to the members. Its own port, on loopback, stays plain HTTP.
  - {path: /etc/credstore/etcd.peer-ca, permissions: "0600", content: "@CA@"}
  - {path: /etc/credstore/etcd.peer-cert, permissions: "0600", content: "@CERT@"}
  - {path: /etc/credstore/etcd.peer-key, permissions: "0600", content: "@KEY@"}
  - {path: /etc/etcd/password, permissions: "0600", content: "@SECRET@"}
  - path: /etc/etcd/client.conf
    content: |
      username = "worker"
      password_file = "/etc/etcd/password"
  - path: /opt/bin/job
    permissions: "0755"
    content: |
      #!/bin/sh
      echo "replace this script with your scheduler or queue consumer"
      exec sleep infinity
  - path: /etc/credstore/etcd.cloud-config
    permissions: "0600"
    content: |
      #cloud-config
      coreos:
        etcd:
          name: $hostname
          proxy: "on"
          peers: [10.0.0.1:4001, 10.0.0.2:4001, 10.0.0.3:4001]
        announce:
          # Sets /services/web/HOSTNAME while web.service runs and responds.
          - unit: web.service
            value: $private_ipv4:8080
            ttl: 10
            redundant: true
            check: curl -fsS -o /dev/null http://$private_ipv4:8080/
            check-failures: 2
        units:
          - name: etcd.service
            command: start
          - name: web.service
            command: start
            content: |
              [Unit]
              Description=Web service that responds with the host name

              [Service]
              DynamicUser=yes
              RuntimeDirectory=web
              ExecStartPre=cp /etc/hostname /run/web/index.html
              ExecStart=python3 -m http.server --directory /run/web --bind $private_ipv4 8080
              Restart=on-failure
          - name: job.service
            command: start
            content: |
              [Unit]
              Description=Job that runs on one host of the fleet
              After=etcd.service
              StartLimitIntervalSec=0

              [Service]
              Type=notify
              ExecStart=/usr/bin/etcdctl with-lock /locks/job --ttl 10 -- /opt/bin/job
              KillMode=mixed
              Restart=always
              RestartSec=2
