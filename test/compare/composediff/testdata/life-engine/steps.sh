check() { changes app process hostname /tmp /image-volume /named; }

step 'first up' up
check
step stop compose stop stopped-always stopped-unless
step 'engine restart' restart_engine
within 120 has_started always 2
check
sleep 15 # for restarts that come later
restarts unset never on-failure unless-stopped always stopped-always stopped-unless
report "app by name: $(reply_to always app)"
