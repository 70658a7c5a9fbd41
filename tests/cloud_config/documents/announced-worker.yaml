#cloud-config
coreos:
  etcd: {name: $hostname, proxy: "on", peers: [10.0.0.1:7001, 10.0.0.2:7001, 10.0.0.3:7001]}
  announce:
    - {unit: web.service, value: "$private_ipv4:8080", check: "curl -fs localhost:8080/"}
#> ETCD_NAME=host1
#> ETCD_PROXY=on
#> ETCD_PEERS=10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001
#> run systemctl start --no-block web.service
#> run systemctl start --no-block etcd-announce@web.service
