name: production
members: {h1: 10.0.0.1, h2: 10.0.0.2, h3: 10.0.0.3}
groups:
  web: {hosts: [h2, h3], services: [shop], vars: {version: 1.3.0}}
  edge: {hosts: [h4], services: [edge]}
