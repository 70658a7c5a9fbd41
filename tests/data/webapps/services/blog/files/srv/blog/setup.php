<?php
define('WP_INSTALLING', true);
$_SERVER['HTTP_HOST'] = 'h4';

// Send no mail.
function wp_new_blog_notification() {}

require '/usr/share/wordpress/wp-load.php';
require ABSPATH . 'wp-admin/includes/upgrade.php';
if (!is_blog_installed()) {
    wp_install('Blog', 'alice', 'alice@example.com', false);
}
