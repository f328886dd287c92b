#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/downloads
wait_for request 200 /release-7.json
body_has version
etag=$(header etag)
poll() {
  request 304 /release-7.json -A updater/1.0 -H "If-None-Match: $etag"
  request 404 /release-8.json -A updater/1.0
}
repeat 3 request 403 / -A ExampleBot/2.1
repeat 8 poll
request 206 /release-7.json -r 0-5
