#!/usr/bin/env bash
. ../../lib.sh

apply
logged site 'chown.*Operation not permitted'
wait_for restarted site
wait_for page 503 /
repeat 8 page 503 /
