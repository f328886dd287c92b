up
inside changed 'touch /tmp/marker /anonymous/marker'
inside unchanged 'touch /tmp/marker'
APP_VERSION=2 up
inside changed 'echo $V_VERSION; find /tmp /anonymous -name marker'
inside unchanged 'find /tmp -name marker'
