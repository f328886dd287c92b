#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/broker deployment/recorder
t rollout restart deployment/broker
ready deployment/broker
publish() { t exec deployment/recorder -- mosquitto_pub -h broker -t sensors/hall -q 1 -r -m "$1"; }
wait_for publish 20.0
measure() {
  publish "21.$round"
  logged recorder "sensors/hall 21.$round"
}
repeat 5 measure
