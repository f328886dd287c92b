#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/mariadb deployment/blog
wait_for prints 'not allowed to connect' t exec deployment/blog -- sh -c 'mariadb -h mariadb -u blog -p$WORDPRESS_DB_PASSWORD'
wait_for page 500 /
repeat 10 page 500 / 'Error establishing a database connection'
