up
count worker client debug
request client worker debug
compose --profile debug up -d
up
count debug
