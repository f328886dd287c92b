#!/usr/bin/env bash
. ../../lib.sh

apply
ready deployment/prometheus
wait_for request 200 '/api/v1/query?query=up'

t patch service prometheus -p '{"spec":{"selector":{"app.kubernetes.io/component":"server"}}}'
wait_for page 503 /
repeat 10 request 503 '/api/v1/query?query=up'
t exec deployment/prometheus -- curl -fsS localhost:9090/-/ready
