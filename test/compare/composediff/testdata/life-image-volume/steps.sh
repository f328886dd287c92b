check() { changes app process /image-volume /anonymous /named; }

step 'first up' up
check
step crash crash app
check
step restart compose restart
check
step force-recreate up --force-recreate
check
export EDIT=1
step edit up
check
export EDIT=2
step 'renew with an edit' up --renew-anon-volumes
check
step 'renew without an edit' up --renew-anon-volumes
check
load_image stateful 2
step 'new image' up
check
step down compose down
step 'up after down' up
check
step 'down --volumes' compose down --volumes
step 'up after down --volumes' up
check
