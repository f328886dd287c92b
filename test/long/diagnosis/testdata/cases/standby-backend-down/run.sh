#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/blue deployment/site
wait_for page 200 / Welcome
repeat 10 page 200 / Welcome
logged site 'green is DOWN'
