#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/postgres deployment/shop
job_is migrate Complete
wait_for page 200 / members
django_login 302

t set env deployment/shop EXTRA_APPS=django.contrib.sites
ready deployment/shop
rm "$WORK/cookies"
wait_for page 500 /admin/login/
visit() {
  page 200 / members
  page 500 /admin/
}
repeat 8 visit
logged shop 'relation "django_site" does not exist'
