packages: [postgresql-17, patroni, python3-etcd, curl]
after: [pg-common]
secrets: [etcd_key, superuser_password, replication_password, api_password]
restart: patroni
port: 8008
health:
  # The status of /health is also 200 on a replica that does not replicate.
  # A switchover interrupts replication for a few seconds, so the check keeps trying until its timeout.
  command: |
    until curl -fs http://127.0.0.1:8008/health | grep -Eq '"role": "primary"|"replication_state": "streaming"'; do
      sleep 1
    done
  timeout: 20
health-timeout: 60
primary: /primary
min-healthy: majority
files:
  /etc/patroni/config.yml: {owner: postgres}
  /etc/patroni/etcd.key: {owner: postgres}
