packages: [mariadb-server]
restart: mariadb
port: 3306
after-start: mariadb -e "CREATE DATABASE IF NOT EXISTS blog; GRANT ALL ON blog.* TO blog IDENTIFIED BY 'blog'"
