#cloud-config
#> ETCD_NAME=worker2
#> ETCD_ADDR=10.0.0.1:2379
#> ETCD_BIND_ADDR=0.0.0.0:2379,127.0.0.1:4001
#> ETCD_PEER_ADDR=10.0.0.1:2380
#> ETCD_PEER_BIND_ADDR=0.0.0.0:2380
#> ETCD_PEERS=10.0.0.11:2380,10.0.0.1:2380,10.0.0.13:2380
#> ETCD_CLUSTER_SIZE=9
#> ETCD_PEER_HEARTBEAT_INTERVAL=1000
#> ETCD_PEER_ELECTION_TIMEOUT=5000
hostname: worker2
coreos:
  etcd2:
    name: worker2
    initial-cluster-token: lab
    initial-cluster-state: new
    initial-cluster: worker1=http://10.0.0.11:2380,worker2=http://10.0.0.1:2380,worker3=http://10.0.0.13:2380
    initial-advertise-peer-urls: http://$private_ipv4:2380
    advertise-client-urls: http://$private_ipv4:2379
    listen-client-urls: http://0.0.0.0:2379
    listen-peer-urls: http://0.0.0.0:2380
    heartbeat-interval: 1000
    election-timeout: 5000
  units:
    - name: etcd2.service
      command: start
