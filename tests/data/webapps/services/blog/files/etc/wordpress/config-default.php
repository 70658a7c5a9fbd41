<?php
define('DB_HOST', 'h4');
define('DB_NAME', 'blog');
define('DB_USER', 'blog');
define('DB_PASSWORD', 'blog');
define('WP_SITEURL', 'http://h4');
define('WP_CONTENT_DIR', '/srv/blog');
define('WP_DEFAULT_THEME', 'plain');
define('WP_HTTP_BLOCK_EXTERNAL', true);
define('DISABLE_WP_CRON', true);
