#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/redis
wait_for prints PONG t exec deployment/redis -- redis-cli -h redis ping
apply worker.yaml
ready deployment/worker
for amount in 10 25 n/a 40 55 70 tbd 85; do
  t exec deployment/redis -- rq enqueue --url redis://localhost --queue invoices --result-ttl 3600 tasks.invoice "$amount"
  sleep 2
done
wait_for prints '^6$' t exec deployment/redis -- redis-cli zcard rq:finished:invoices
logged worker ValueError
