#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/postgres deployment/shop
job_is migrate Complete
wait_for page 200 / members

t rollout restart deployment/postgres
logged postgres 'has invalid permissions'
repeat 10 page 500 /
