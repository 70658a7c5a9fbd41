# One worker at a time restarts the service with the new files. A failure is rolled back, and halts the others.
key: [/config/web, /secrets/web, /system/workers/web]
# All templates see these variables, including the unit's. So name no document here that the role ci may write.
vars: [/system/workers/web/vars.yml]
templates:
  - dest: /opt/bin/web
    source-key: /system/workers/web/web.sh
    mode: "0755"
    create-dirs: true
  - dest: /etc/systemd/system/web.service
    source-key: /system/workers/web/web.service
    mode: "0644"
  - dest: /etc/etcd/announce.d/web.conf
    source-key: /system/workers/web/announce.conf
    mode: "0644"
    create-dirs: true
  - dest: /etc/web.env
    source-key: /config/web/web.env
    mode: "0600"
  - dest: /etc/web.password
    inline: "{{ get('/secrets/web/password') }}"
    mode: "0600"
# The service leaves the balancer before the command, and returns after verify has passed.
services: [web]
# The announcer restarts with its service.
command: systemctl enable web etcd-announce@web && systemctl restart web
# Longer than the 90 s that systemd allows for a graceful stop.
timeout: 120
verify: curl -fsS -o /dev/null http://127.0.0.1:8080/
# The time that the service may need to start.
verify-timeout: 15
on-failure: rollback
rollout: {at-once: 1}
