#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/calendar
wait_for page 200 / Radicale
synchronize() {
  request 401 /editor/ -X PROPFIND -A DAVx5
  request 500 /editor/ -X PROPFIND -A DAVx5 -u editor:maple-river-42
}
repeat 8 synchronize
logged calendar 'not a valid apr_md5_crypt hash'
