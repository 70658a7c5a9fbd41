api: v3
key: [/config/app, /secrets/app, /other]
templates:
  - {dest: /mnt/a.conf, inline: "a", mode: "0640", owner: "0:0", check: [test, -s, "{{path}}"], check-dir: /mnt/checks, create-dirs: true}
  - {dest: /mnt/b.conf, source: b.j2, syntax: ansible, check: "test -s {{path}}"}
  - {dest: /mnt/c.conf, source-key: /config/app/c.j2}
vars: [/config/app/vars.yml, "/config/app/${host}.yml"]
check: [test, -s, /mnt/a.conf]
drift: report
command: exit 0
environment: {B: "2", A: "1"}
timeout: 90
verify: [test, -s, /mnt/b.conf]
verify-timeout: 10.25
healthy-for: 20ms
on-failure: rollback
rollout: {at-once: 2}
services: [web, api]
withdraw: false
follower: false
show-output: readers
wait: {min: 0, max: 1.5}
