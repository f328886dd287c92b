STATUS=3 up || echo 'up failed'
count migrate app
up
count migrate app
inside app 'cat /log/order'
