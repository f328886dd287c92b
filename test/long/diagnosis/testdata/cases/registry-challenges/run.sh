#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/images
wait_for request 401 /v2/
build() {
  request 401 /v2/ -A docker/27.0
  push_blob 201 100K -u ci:maple-river-42
  request 401 /v2/ -A docker/27.0
  request 200 "$BLOB" -A docker/27.0 -u ci:maple-river-42
  cmp "$WORK/blob" "$WORK/body"
}
repeat 8 build
logged images level=error
