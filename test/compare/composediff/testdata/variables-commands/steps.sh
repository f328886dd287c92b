up
for service in neither command entrypoint cleared; do inside $service 'cat /tmp/args'; done
