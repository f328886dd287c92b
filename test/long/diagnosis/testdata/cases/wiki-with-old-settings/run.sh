#!/usr/bin/env bash
. ../../lib.sh

certificate -addext "subjectAltName=DNS:$HOST"
apply
ready deployment/wiki
login=(-u editor:maple-river-42)
wait_for request 200 '/doku.php?id=start&do=edit' "${login[@]}"
token=$(sed -nE 's/.*name="sectok" value="([^"]*).*/\1/p' "$WORK/body" | head -1)
request '302|303' /doku.php "${login[@]}" -d "id=start&do=save&sectok=$token&wikitext=Meeting+notes"
visit() {
  request 308 "http://$HOST/"
  page 401 /
  request 200 / -L "${login[@]}"
  body_has 'Meeting notes'
}
repeat 8 visit
