#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/redis
cli() { t exec deployment/redis -- redis-cli -h redis "$@"; }
wait_for prints PONG cli ping
t exec deployment/redis -- redis-benchmark -h redis -q -t set -c 2 -n 4000 -r 1000000 -d 16000
use() {
  prints OK cli set greeting "hello-$round"
  prints "hello-$round" cli get greeting
}
repeat 4 use
prints 'evicted_keys:[1-9]' cli info stats
