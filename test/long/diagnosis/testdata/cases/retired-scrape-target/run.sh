#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/prometheus
query() { request 200 /api/v1/query --data-urlencode 'query=up == 1' && body_has '"job":"prometheus"'; }
wait_for query
explore() {
  request 400 /api/v1/query --data-urlencode 'query=rate(up['
  query
  request 200 /api/v1/targets
}
repeat 8 explore
