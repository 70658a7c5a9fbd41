#cloud-config
#> ETCD_NAME=0123456789abcdef0123456789abcdef
#> ETCD_PROXY=on
#> ETCD_BIND_ADDR=127.0.0.1:2379,127.0.0.1:4001
#> ETCD_PEERS=10.0.0.11:2380,10.0.0.12:2380
coreos:
  etcd2:
    proxy: on
    proxy-refresh-interval: 30000
    listen-client-urls: http://127.0.0.1:2379
    initial-cluster: a=http://10.0.0.11:2380,b=http://10.0.0.12:2380
