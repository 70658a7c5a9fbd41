prepare: apt-get update && apt-get install -y python3 -o DPkg::Lock::Timeout=120
restart: shop
port: 8000
health: /index.html
