#!/usr/bin/env bash
. ../../lib.sh

visit() {
  page 200 /admin/login/ && stylesheet "$1" &&
    request "$1" /static/admin/css/login.css -e "http://$HOST/admin/login/" &&
    request "$1" /static/admin/js/nav_sidebar.js -e "http://$HOST/admin/login/"
}
apply
ready deployment/shop
wait_for visit 200

t set env deployment/shop DEBUG=false
ready deployment/shop
wait_for visit 404
repeat 8 visit 404
