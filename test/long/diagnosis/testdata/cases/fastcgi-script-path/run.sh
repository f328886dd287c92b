#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/wiki
wait_for page 404 / 'File not found'
visit() {
  page 404 / 'File not found'
  page 404 '/doku.php?id=wiki:syntax' 'File not found'
}
repeat 8 visit
logged wiki 'Primary script unknown'
