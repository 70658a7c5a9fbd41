packages: [nginx]
check: nginx -t
reload: nginx
port: 80
health: /
files: {"/etc/nginx/sites-enabled/default": {absent: true}}
