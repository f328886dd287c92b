#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/images
wait_for request 200 /v2/
push_blob 201 20K

t scale deployment/images --replicas=2
ready deployment/images
rejected() { push_blob '400|404' 20K && body_has BLOB_UPLOAD_INVALID; }
repeat 8 wait_for rejected
logged images 'invalid secret'
