#cloud-config
#
# Clients and peers must use TLS and present a certificate of the same authority. The key is readable only by the
# user etcd.

write_files:
  - path: /etc/etcd/tls/ca.crt
    content: |
      -----BEGIN CERTIFICATE-----
      THE AUTHORITY'S CERTIFICATE
      -----END CERTIFICATE-----
  - path: /etc/etcd/tls/member.crt
    content: |
      -----BEGIN CERTIFICATE-----
      THIS MEMBER'S CERTIFICATE, FOR ITS ADDRESS
      -----END CERTIFICATE-----
  - path: /etc/etcd/tls/member.key
    owner: etcd:etcd
    permissions: "0600"
    content: |
      -----BEGIN PRIVATE KEY-----
      ITS KEY
      -----END PRIVATE KEY-----
  - path: /etc/credstore/etcd.cloud-config
    permissions: "0600"
    content: |
      #cloud-config
      coreos:
        etcd:
          name: $hostname
          discovery: http://discovery.example.com:8087/7f3c0d9be4a24d0e8f5ad4c6fd5a1b90
          addr: $private_ipv4:4001
          peer-addr: $private_ipv4:7001
          ca-file: /etc/etcd/tls/ca.crt
          cert-file: /etc/etcd/tls/member.crt
          key-file: /etc/etcd/tls/member.key
          peer-ca-file: /etc/etcd/tls/ca.crt
          peer-cert-file: /etc/etcd/tls/member.crt
          peer-key-file: /etc/etcd/tls/member.key
        units:
          - name: etcd.service
            command: start
