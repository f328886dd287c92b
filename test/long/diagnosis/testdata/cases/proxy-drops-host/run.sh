#!/usr/bin/env bash
. ../../lib.sh

certificate -addext "subjectAltName=DNS:$HOST"
apply
ready deployment/shop
wait_for page 200 / members
repeat 8 django_login 403
logged shop 'Referer checking failed'
