#!/usr/bin/env bash
. ../../lib.sh

apply
t create job dump-1 --from=cronjob/dump
job_is dump-1 Failed
apply database.yaml
ready deployment/postgres
wait_for prints '^[0-9]{4}-' t get cronjob dump -o 'jsonpath={.status.lastSuccessfulTime}'
logged dump 'dump complete'
