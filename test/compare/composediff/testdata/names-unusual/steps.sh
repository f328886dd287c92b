up
request client my_db api.internal 2Fa 2fa
