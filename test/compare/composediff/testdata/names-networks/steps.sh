up
request app db proxy
request proxy app db
request db app proxy
