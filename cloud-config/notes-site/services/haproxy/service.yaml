packages: [haproxy]
check: haproxy -c -f /etc/haproxy/haproxy.cfg
reload: haproxy
port: 80
# This request goes through HAProxy to the application, so it catches a wrong route that the check accepts.
health: /health
