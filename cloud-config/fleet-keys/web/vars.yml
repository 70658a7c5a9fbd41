# Change the port together with `verify` in hook.yaml.
port: 8080
restart_seconds: 1
announce: {ttl: 10, check_failures: 2}
