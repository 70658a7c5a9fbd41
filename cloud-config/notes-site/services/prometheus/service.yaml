packages: [prometheus]
after: [firewall]
# Prometheus ignores an invalid file at a reload and stays healthy, so check the file first.
check: promtool check config /etc/prometheus/prometheus.yml
restart: prometheus
port: 9090
health: /-/ready
files:
  # A new target needs only a reload. New arguments in /etc/default/prometheus need the restart.
  /etc/prometheus/prometheus.yml: {on-change: reload}
