# The program and the hooks of every generated container: sh container.sh main|postStart|preStop
#
# The test controls it through files in a hostPath volume, which also works while the node's agent is down.
me=/control/$NAME

pause() { read -r -t 0.2 _ <>/control/idle; } # a FIFO without a writer; sleep would cost a process

# event NAME records an event, and waits while the test holds it.
event() {
	echo "$1" >>"$me.events"
	: >"/tmp/$1"
	while [ -e "$me.hold-$1" ]; do pause; done
}

quit() {
	echo "exit $1 of run $run" >/dev/termination-log
	exit "$1"
}

# view prints what the container sees.
view() {
	echo "environment: image=$VERSION secret=$SECRET label=$LABEL memory=$MEMORY hostname=$HOSTNAME"
	for file in /v/* /v/*/* /v/*/*/* /sys/fs/cgroup/memory.max /sys/fs/cgroup/cpu.max \
		/sys/fs/cgroup/memory/memory.limit_in_bytes /sys/fs/cgroup/cpu/cpu.cfs_quota_us /sys/fs/cgroup/cpu/cpu.shares; do
		[ -f "$file" ] || continue
		text=unreadable
		read -r text <"$file"
		echo "$file: $text"
	done
	stat -L -c 'mode of %n: %A %u:%g' /v/* /v/*/*
}

if [ "$1" != main ]; then
	until [ -e /tmp/start ]; do pause; done
	event "$1"
	exit 0
fi

trap 'stopping=1' TERM
run=$(($(grep -c '^start$' "$me.events" 2>/dev/null) + 1))
echo "run $run"
[ -e /v/data/file ] || [ "$NAME" != init ] || echo 0 >/v/data/file
touch /tmp/ready /tmp/alive
[ -z "$PORT" ] || httpd -p "$PORT" -h /tmp
event start
until [ "$stopping" ]; do
	if [ -e "$me.request" ]; then
		read -r request <"$me.request"
		code=
		eval "$request" >"$me.response" 2>"$me.errors" || echo "exit code $?" >>"$me.errors"
		rm "$me.request"
		[ -z "$code" ] || quit "$code"
	fi
	pause
done
event SIGTERM
quit "$STOP_CODE"
