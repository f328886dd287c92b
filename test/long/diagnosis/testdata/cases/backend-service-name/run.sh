#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/wiki
wait_for prints 'Team wiki' t exec deployment/wiki -- curl -fsS http://wiki/doku.php
wait_for page 503 /
repeat 10 page 503 /
