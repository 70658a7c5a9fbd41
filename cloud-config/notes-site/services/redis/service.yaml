packages: [redis-server]
after: [firewall]
secrets: [redis_password]
restart: redis-server
port: 6379
files:
  # A file with a secret is private to root, unless you say who else may read it.
  /etc/redis/redis.conf: {owner: "redis:redis", mode: "0640"}
