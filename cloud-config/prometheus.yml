# The alerts of the fleet in docs/operate/monitoring.md. The members also report the hooks, services and backups of all other hosts.
global: {scrape_interval: 15s, evaluation_interval: 15s}
scrape_configs:
  - job_name: etcd
    static_configs:
      - targets: ["10.0.0.1:2381", "10.0.0.2:2381", "10.0.0.3:2381"]
rule_files:
  - /usr/share/doc/oxetcd/prometheus/etcd.rules.yml
