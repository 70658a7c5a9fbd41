#cloud-config
#
# Hooks: files that follow the keys of the cluster, and commands that run when a key changes. Each becomes
# /etc/etcd/hooks.d/NAME.yaml, and etcd-hooks.service runs them.
#
# This cluster has no access control. Every host of the private network can read and write all keys, and so decides
# what the hooks do with them. three-members.yaml has TLS and access control.

# The first hook retries until HAProxy is installed.
packages: [haproxy]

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
        hooks:
          # Keeps the servers of a proxy in line with the keys below /services/web, and reloads the proxy once after changes.
          - name: proxy
            key: /services/web
            templates:
              - dest: /etc/haproxy/haproxy.cfg
                mode: "0644"
                # The old file is kept if the new one is refused.
                check: [/usr/sbin/haproxy, -c, -f, "{{path}}"]
                inline: |
                  defaults
                    mode http
                    timeout connect 5s
                    timeout client 30s
                    timeout server 30s
                    # For keep-alive clients during a reload; see docs/rollouts/balancers.md.
                    option idle-close-on-response
                    option redispatch 1
                  frontend web
                    bind :80
                    default_backend web
                  backend web
                    {%- for service in ls('/services/web') if service.name is name and service.value is backend %}
                    server {{ service.name }} {{ service.value }} check
                    {%- else %}
                    {{ fail('no backend is announced; keeping the last list') }}
                    {%- endfor %}
            reload: haproxy
            # Act when nothing has changed for 2 seconds, and after 20 seconds at the latest.
            wait: {min: 2, max: 20}
          # Runs for each change, which is in the variables ETCD_WATCH_ACTION, ETCD_WATCH_KEY and ETCD_WATCH_VALUE.
          - name: audit
            key: /config
            # Without this setting, the command would run only for /config itself.
            recursive: true
            command: logger -t "$TAG" "$ETCD_WATCH_ACTION $ETCD_WATCH_KEY"
            user: nobody
            environment:
              TAG: config-audit
            timeout: 30
        units:
          - name: etcd.service
            command: start
