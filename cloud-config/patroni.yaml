#cloud-config
#
# Three members as the store of Patroni, with the same document on each host. A hook points HAProxy at the primary.
# The hosts' image must have the package and HAProxy. Fill in their addresses, and a secret from etcdctl secret new.

write_files:
  - path: /etc/credstore/etcd.cloud-config
    permissions: "0600"
    content: |
      #cloud-config
      coreos:
        etcd:
          name: $hostname
          addr: $private_ipv4:4001
          peer-addr: $private_ipv4:7001
          v3-addr: $private_ipv4:2379
          peers: [10.0.0.1:7001, 10.0.0.2:7001, 10.0.0.3:7001]
          cluster-size: 3
          tls: managed
          secret: "@SECRET@"
        hooks:
          - name: follow-leader
            api: v3
            key: /service/main
            templates:
              - dest: /etc/haproxy/haproxy.cfg
                inline: |
                  global
                    user haproxy
                    group haproxy
                  listen postgres
                    bind :5000
                    timeout connect 3s
                    timeout client 1h
                    timeout server 1h
                  {%- for member in ls('/service/main/members') if member.name == get('/service/main/leader', '') %}
                  {%- set address = json(member.value).conn_url.split('/')[2] %}
                  {%- if address is backend %}
                    server primary {{ address }}
                  {%- endif %}
                  {%- endfor %}
            check: haproxy -c -f /etc/haproxy/haproxy.cfg
            reload: haproxy
            wait: {min: 0}
        units:
          - {name: etcd.service, command: start}
