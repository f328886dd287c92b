#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/pushgateway
report() { request "$1" /metrics/job/nightly -u editor:maple-river-42 --data-binary $'rows 12\n'; }
wait_for report 200

apply change.yaml
wait_for report 503
repeat 10 report 503
