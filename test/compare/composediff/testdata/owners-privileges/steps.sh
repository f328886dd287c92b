up
for service in default changed; do
	inside $service 'grep -E "^(CapBnd|NoNewPrivs|Seccomp):" /proc/self/status
		echo /dev/shm: $(stat -f -c %b /dev/shm) pages
		grep -qx serve /proc/1/comm && echo runs as PID 1 || echo runs under an init'
done
