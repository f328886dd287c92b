# Serves /cgi-bin/add?NAME, which stores a file durably, and /cgi-bin/list.
mkdir -p /files /tmp/cgi-bin
cd /tmp/cgi-bin
printf '%s\n' '#!/bin/sh' ': >/files/$QUERY_STRING && sync /files/$QUERY_STRING /files && echo && echo stored' >add
printf '%s\n' '#!/bin/sh' 'echo; echo files:; ls /files' >list
chmod +x add list
trap exit TERM
httpd -f -p 8080 -h /tmp &
wait
