packages: [apache2, libapache2-mod-php, wordpress]
after: [db]
before-start: php /srv/blog/setup.php
restart: apache2
port: 80
health: /
files: {/etc/apache2/sites-enabled/000-default.conf: {absent: true}}
