name: production
members: {h1: 10.0.0.11, h2: 10.0.0.12, h3: 10.0.0.13}

# Templates read a host's address as hostvars[NAME].ansible_host. A member already has its address above.
groups:
  all: {services: [admins, firewall, node-exporter]}
  db: {hosts: [h1], services: [postgres, redis]}
  monitoring: {hosts: [h2], services: [prometheus]}
  app: {hosts: {h3: 10.0.0.13, h4: 10.0.0.14}, services: [notes, help]}
  edge: {hosts: {h5: 10.0.0.15}, services: [haproxy]}
