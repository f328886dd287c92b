#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/toolbox
t exec -i deployment/toolbox -- bash -e <<'SCRIPT'
restic init
mkfifo /tmp/input
restic backup --stdin <>/tmp/input &
until ls /backups/site/locks | grep -qxE '[0-9a-f]{64}'; do sleep 1; done
kill -KILL $!
SCRIPT
t delete deployment toolbox

apply schedule.yaml
logged backup 'repository is already locked'
wait_for prints Failed t get jobs -o 'jsonpath={..conditions[*].type}'
