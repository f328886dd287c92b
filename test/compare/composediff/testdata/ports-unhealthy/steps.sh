up
# After five failed health checks, the same container still runs, and is reachable.
inside app 'touch /tmp/failures; until [ $(wc -l </tmp/failures) -ge 5 ]; do sleep 1; done'
request client app
published 18021
inside app 'ls /tmp/failures'
