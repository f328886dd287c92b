#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/calendar
wait_for page 200 / Radicale
dav() { request "$@" -A DAVx5 --anyauth -u editor:maple-river-42; }
repeat 2 request 401 /editor/ -X PROPFIND -u editor:maple-river-24
dav 201 /editor/work/ -X MKCALENDAR
synchronize() {
  printf '%s\r\n' BEGIN:VCALENDAR VERSION:2.0 BEGIN:VEVENT "UID:$round" DTSTART:20300101T100000Z SUMMARY:Lunch \
    END:VEVENT END:VCALENDAR >"$WORK/event"
  dav 201 "/editor/work/$round.ics" -T "$WORK/event"
  dav 207 /editor/work/ -X PROPFIND -H 'Depth: 1'
  body_has "$round.ics"
}
repeat 8 synchronize
