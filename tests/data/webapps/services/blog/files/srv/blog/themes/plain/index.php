<?php
echo get_bloginfo('name') . ' on ' . gethostname() . "\n";
