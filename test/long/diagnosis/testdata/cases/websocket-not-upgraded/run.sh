#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/broker deployment/dashboard
handshake=(-H 'Connection: Upgrade' -H 'Upgrade: websocket' -H 'Sec-WebSocket-Version: 13' -H 'Sec-WebSocket-Protocol: mqtt'
  -H "Sec-WebSocket-Key: $(openssl rand -base64 16)")
wait_for prints 'HTTP/1.1 101' t exec deployment/dashboard -- curl -si --max-time 3 "${handshake[@]}" http://broker:9001/mqtt
wait_for page 200 / Sensors
visit() {
  page 200 / Sensors
  repeat 3 request '40.|502' /mqtt "${handshake[@]}"
}
repeat 3 visit
