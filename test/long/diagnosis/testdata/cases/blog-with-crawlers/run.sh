#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/mariadb deployment/blog
wordpress_install
visit() {
  page 200 / 'Hello world'
  stylesheet 200
  for path in /ads.txt /sitemap.xml /forum/index.php /guestbook.php /old/theme.css /apple-touch-icon.png; do
    request 404 "$path" -A ExampleBot/2.1
  done
}
repeat 7 visit
page 200 /wp-login.php
request 302 /wp-login.php -d 'log=admin&pwd=maple-river-42'
