packages: [python3]
restart: shop
port: 8000
health: /index.html
