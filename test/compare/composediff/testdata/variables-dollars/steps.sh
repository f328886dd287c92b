up
variables app
inside app 'cat /tmp/args; until [ -s /tmp/probes ]; do sleep 1; done; head -1 /tmp/probes'
