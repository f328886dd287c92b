#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/postgres
job_is migrate Failed
logged migrate 'permission denied for schema public'
