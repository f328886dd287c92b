up
for service in name number unknown root; do
	inside $service 'echo $(id -u):$(id -g) in $(id -G | tr " " "\n" | sort -nu), home $HOME, directory $PWD'
done
