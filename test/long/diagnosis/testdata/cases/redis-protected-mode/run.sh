#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/redis
wait_for prints 'protected mode' t exec deployment/redis -- redis-cli -h redis ping
t exec deployment/redis -- rq enqueue --url redis://localhost --queue invoices tasks.invoice 100
logged worker 'protected mode|reset by peer|Broken pipe'
wait_for restarted worker
prints '^1$' t exec deployment/redis -- redis-cli llen rq:queue:invoices
