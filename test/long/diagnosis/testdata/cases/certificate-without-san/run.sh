#!/usr/bin/env bash
. ../../lib.sh

# Unlike browsers, curl falls back to the common name.
browse() {
  python3 - "$INGRESS" "$HOST" "$WORK/ca.crt" <<'PYTHON'
import socket, ssl, sys

address, host, ca = sys.argv[1:]
context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.load_verify_locations(ca)
context.hostname_checks_common_name = False
context.wrap_socket(socket.create_connection((address, 443), 60), server_hostname=host).close()
PYTHON
}
certificate -addext "subjectAltName=DNS:$HOST"
apply
ready deployment/site
wait_for page 200 / Welcome
browse

certificate
wait_for prints CERTIFICATE_VERIFY_FAILED browse
repeat 8 prints CERTIFICATE_VERIFY_FAILED browse
