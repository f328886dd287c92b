#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/mariadb deployment/blog
wordpress_install
stylesheet 200

old=$HOST HOST=blog.$NAMESPACE.test
apply change.yaml
wait_for request '200|301' /
visit() {
  page 200 /wp-login.php
  stylesheet 404
  request 302 /wp-admin/
  prints "^http://$old/" header location
  page 404 "$(header location)"
  page '200|404' /
}
repeat 6 visit
