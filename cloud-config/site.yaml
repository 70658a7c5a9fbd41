# The configuration of the fleet in docs/guides/fleet.md. Keep it in git, and run `etcdctl apply site.yaml`.
keys:
  /config/web:
    greeting: hello
    listen: 0.0.0.0
    web.env: !file web.env.j2
