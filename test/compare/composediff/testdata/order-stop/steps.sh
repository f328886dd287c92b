up app
count db app unrelated
request app db
compose down
cat log/order
