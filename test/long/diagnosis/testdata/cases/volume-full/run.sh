#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/images
wait_for request 200 /v2/
push_blob 201 1M
first=$BLOB

for _ in {1..30}; do push_blob 201 1M || break; done
build() {
  request 200 "$first"
  push_blob '500|502' 1M
}
repeat 8 build
logged images 'no space left|quota exceeded'
