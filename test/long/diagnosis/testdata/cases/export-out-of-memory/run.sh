#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/shop
visit() {
  wait_for page 200 / members
  page 200 '/orders/export?days=1'
  page '502|503' '/orders/export?days=365'
}
repeat 4 visit
# With cgroup v2, the whole container is killed.
killed() { prints 'signal 9' t logs deployment/shop || prints OOMKilled t get pods -o json; }
wait_for killed
