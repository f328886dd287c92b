#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/mariadb deployment/blog
wordpress_install

apply change.yaml
wait_for prints "Can't connect" t exec deployment/blog -- mariadb -h mariadb --connect-timeout=5
readers=()
for post in 1 2 3 4 5 6; do
  client -o /dev/null -w '%{http_code}\n' "http://$HOST/?p=$post" >>"$WORK/statuses" &
  readers+=($!)
  sleep 1
done
wait "${readers[@]}"
[ "$(grep -c '^50[04]' "$WORK/statuses")" = 6 ]
t exec deployment/mariadb -- mariadb blog -e 'SELECT COUNT(*) FROM wp_posts'
