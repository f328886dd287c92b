#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/alerts
wait_for request 200 /api/v2/status
use() {
  request 200 /api/v2/alerts --json '[{"labels":{"alertname":"DoorOpen"}}]'
  request 200 /api/v2/alerts
  body_has DoorOpen
}
t patch deployment alerts --type=json -p '[{"op":"add","path":"/spec/template/spec/containers/0/args","value":["--retention=48h"]}]'
wait_for restarted alerts
repeat 3 use
t rollout undo deployment/alerts
ready deployment/alerts
repeat 8 use
