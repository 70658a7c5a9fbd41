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
