up
inside app 'cat /log/order'
