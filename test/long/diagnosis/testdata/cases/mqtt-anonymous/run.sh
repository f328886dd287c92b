#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/broker deployment/recorder
logged recorder 'not authorised'
repeat 5 prints 'not authorised' t exec deployment/recorder -- mosquitto_pub -h broker -t sensors/hall -m 21.5
