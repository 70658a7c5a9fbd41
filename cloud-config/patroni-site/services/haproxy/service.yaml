# The site delivers a hook, which writes HAProxy's configuration whenever Patroni's leader changes.
packages: [haproxy]
reload: haproxy
port: 5000
