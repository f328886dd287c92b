#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/postgres deployment/shop
job_is migrate Complete
wait_for page 200 / members
rush() { client --parallel --parallel-immediate --parallel-max 24 -o "$WORK/page-#1" -w '%{http_code}\n' "http://$HOST/?page=[1-24]"; }
[ "$(rush | sort -u)" = 200 ]

t scale deployment/shop --replicas=2
ready deployment/shop
repeat 6 wait_for prints '^500' rush
logged shop 'remaining connection slots|too many clients'
