up
request app redis app missing
request redis app
# Kubernetes' Service links would set REDIS_PORT.
inside app 'echo "[$REDIS_PORT]"'
