prepare: apt-get update && apt-get install -y nginx -o DPkg::Lock::Timeout=120
check: nginx -t
reload: nginx
port: 80
health: /
files: {"/etc/nginx/sites-enabled/default": {absent: true}}
