#!/usr/bin/env bash
. ../../lib.sh

apply
wait_for restarted shop
apply database.yaml
ready deployment/postgres deployment/shop
wait_for page 200 / members
django_login 302
repeat 8 page 200 /admin/ 'Site administration'
