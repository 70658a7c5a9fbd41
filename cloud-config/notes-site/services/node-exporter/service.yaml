packages: [prometheus-node-exporter]
# The exporter has no login, so close its port first.
after: [firewall]
restart: prometheus-node-exporter
port: 9100
# Request the index page, because /metrics would run every collector at each check.
health: /
