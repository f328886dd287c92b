#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/alerts
wait_for page 200 /
visit() {
  request 200 /api/v2/alerts -H 'Accept: application/json'
  prints text/html header content-type
  request 405 /api/v2/alerts --json '[{"labels":{"alertname":"DoorOpen"}}]'
}
repeat 8 visit
prints '^\[' t exec deployment/alerts -- curl -fsS localhost:9093/api/v2/alerts
