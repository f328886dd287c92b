up
variables app
inside app 'cat /tmp/args'
