#cloud-config
#
# The load balancer of the fleet in cloud-config/fleet.md, with your own PKI. That page fills in the @WORDS@. nginx follows the
# web services that the workers announce.

# The hook retries until nginx is installed.
packages: [nginx-light]

write_files:
  # With these the proxy connects to the members. Its own port, on loopback, stays plain HTTP.
  - {path: /etc/credstore/etcd.peer-ca, permissions: "0600", content: "@CA@"}
  - {path: /etc/credstore/etcd.peer-cert, permissions: "0600", content: "@CERT@"}
  - {path: /etc/credstore/etcd.peer-key, permissions: "0600", content: "@KEY@"}
  - {path: /etc/etcd/password, permissions: "0600", content: "@SECRET@"}
  - path: /etc/etcd/client.conf
    content: |
      username = "balancer"
      password_file = "/etc/etcd/password"
  - path: /etc/credstore/etcd.cloud-config
    permissions: "0600"
    content: |
      #cloud-config
      coreos:
        etcd:
          name: $hostname
          proxy: readonly
          peers: [10.0.0.1:4001, 10.0.0.2:4001, 10.0.0.3:4001]
        hooks:
          # docs/rollouts/balancers.md explains this hook, and has one for HAProxy.
          - name: nginx
            key: /services/web
            templates:
              - dest: /etc/nginx/nginx.conf
                check: [nginx, -t, -q, -c, "{{path}}"]
                inline: |
                  user www-data;
                  pid /run/nginx.pid;
                  events {}
                  http {
                    upstream web {
                      {%- for service in ls('/services/web') if service.value is backend %}
                      server {{ service.value }};
                      {%- else %}
                      {{ fail('no backend is announced; keeping the last list') }}
                      {%- endfor %}
                    }
                    server {
                      listen 80;
                      location / {
                        proxy_pass http://web;
                        proxy_connect_timeout 1s;
                      }
                    }
                  }
            command: [systemctl, reload-or-restart, nginx]
            on-failure: rollback
            # Keep this short, because each restart of a backend waits for this hook.
            wait: {min: 1, max: 1}
        units:
          - name: etcd.service
            command: start
