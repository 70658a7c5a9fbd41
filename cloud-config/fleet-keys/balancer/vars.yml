port: 80
connect_timeout: 1s
