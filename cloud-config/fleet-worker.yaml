#cloud-config
#
# A worker of the fleet in docs/guides/fleet.md, which also fills in the token. It runs an announced web service, which
# site.yaml configures, and is a candidate for a job that runs on one host at a time.

write_files:
  - path: /opt/bin/web
    permissions: "0755"
    content: |
      #!/bin/sh
      # Replace this script with your service. Its password is in $CREDENTIALS_DIRECTORY/password.
      echo "$PAGE" >/run/web/index.html
      exec python3 -m http.server --directory /run/web --bind "$LISTEN" 8080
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
          join-token: "@TOKEN@"
        announce:
          # Sets /services/web/HOSTNAME while web.service runs and responds.
          - unit: web.service
            value: $private_ipv4:8080
            ttl: 10
            check: curl -fsS -o /dev/null http://$private_ipv4:8080/
            check-failures: 2
        exec-watch:
          # One worker at a time restarts the service with the new files. A failure is rolled back, and halts the others.
          - name: app
            key: [/config/web, /secrets/web]
            strict: true
            templates:
              - dest: /etc/web.env
                mode: "0600"
                source-key: /config/web/web.env
              - dest: /etc/web.password
                mode: "0600"
                inline: "{{ get('/secrets/web/password') }}"
            # The service leaves the balancer before the command, and returns after verify has passed.
            services: [web]
            command: [systemctl, restart, web]
            # Longer than the 90 s that systemd allows for a graceful stop.
            timeout: 120
            verify: curl -fsS -o /dev/null http://127.0.0.1:8080/
            # The time that the service may need to start.
            verify-timeout: 15
            on-failure: rollback
            rollout: {at-once: 1}
        # After an update that asks for it, the hosts reboot in turn, within this window.
        locksmith: {window-start: "Thu 04:00", window-length: 1h}
        units:
          - name: etcd.service
            command: start
          - name: etcd-reboot.path
            command: start
          - name: web.service
            command: start
            content: |
              [Unit]
              Description=Web service that responds with the host name and a greeting
              # On a new host, the hook starts it.
              ConditionPathExists=/etc/web.env
              # The restarts after a bad value must not make systemd refuse the rollback.
              StartLimitIntervalSec=0

              [Service]
              DynamicUser=yes
              RuntimeDirectory=web
              EnvironmentFile=/etc/web.env
              LoadCredential=password:/etc/web.password
              ExecStartPre=test -n ${PAGE}
              ExecStart=/opt/bin/web
              Restart=on-failure
              RestartSec=1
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
