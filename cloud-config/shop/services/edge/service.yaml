prepare: apt-get update && apt-get install -y nginx
check: nginx -t
reload: nginx
port: 80
files:
  /etc/nginx/sites-enabled/default: {absent: true}
