name: production
members: {h1: 10.0.0.1, h2: 10.0.0.2, h3: 10.0.0.3}
v3-port: 2379

groups:
  db:
    hosts: [h1, h2, h3]
    services: [pg-common, patroni, haproxy]
    # The network has these hosts. PostgreSQL sees each client of HAProxy as one of them.
    vars: {network: 10.0.0.0/24, shared_buffers: 128MB}

clients:
  patroni:
    write: [/service/*]
