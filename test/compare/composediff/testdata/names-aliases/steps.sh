up
request client db shop_database primary postgres db.example.test linked myself names-aliases-web-1
inside db hostname
