packages: [gunicorn, python3-django]
restart: app
port: 8000
health: /
