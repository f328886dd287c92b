#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/postgres deployment/shop
job_is migrate Complete
wait_for page 200 / members

ready deployment/pgbouncer
t set env deployment/shop DB_HOST=pgbouncer
ready deployment/shop
wait_for page 500 /
repeat 10 page 500 /
logged pgbouncer 'wrong password type'
