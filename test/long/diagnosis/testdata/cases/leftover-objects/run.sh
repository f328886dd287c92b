#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/site
wait_for page 200 / Welcome
t run shell --image=apps:1 --restart=Never --command -- ls /srv/drafts
wait_for prints Failed t get pod shell -o 'jsonpath={.status.phase}'
visit() {
  page 200 / Welcome
  stylesheet 200
}
repeat 8 visit
