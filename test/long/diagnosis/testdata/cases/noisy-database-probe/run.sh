#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/postgres deployment/shop
job_is migrate Complete
wait_for page 200 / members
django_login 302
visit() {
  page 200 /admin/ 'Site administration'
  stylesheet 200
}
repeat 10 visit
logged postgres 'FATAL.*role "root" does not exist'
logged shop Autorestarting
