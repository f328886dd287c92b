# Functions for the projects that go past the first "up". Each observation starts with the name of its step, so that
# differences.txt can refer to it. It compares with the previous step, so that one difference does not cause the next.

declare -A previous

# step NAME COMMAND... starts the step NAME, and prints whether COMMAND succeeds.
step() {
	current_step=$1
	shift
	if "$@"; then report succeeded; else report failed; fi
}

report() { echo "$current_step: $*"; }

# within SECONDS COMMAND... repeats COMMAND until it succeeds.
within() {
	local deadline=$((SECONDS + $1))
	shift
	until "$@"; do
		((SECONDS < deadline)) || return 1
		sleep 2
	done
}

# changes SERVICE FACT... reports how each FACT has changed since the previous call for that service. A FACT is
# "process", "hostname", "image" for the image's version, or a directory, in which the call leaves a file.
changes() {
	local service=$1 fact value values script=
	shift
	for fact; do
		case $fact in
		process) script+='cat /tmp/run;' ;;
		hostname) script+='hostname;' ;;
		image) script+='echo version $VERSION;' ;;
		/*) script+="if [ -e $fact/marker ]; then echo kept; else echo empty; fi; touch $fact/marker;" ;;
		esac
	done
	values=$(within 60 execute "$service" "set -e; $script")
	for fact; do
		read -r value
		if [[ $fact != process && $fact != hostname ]]; then
			report "$service's $fact: $value"
		elif [ "$value" = "${previous[$service/$fact]:-}" ]; then
			report "$service's $fact: same"
		else
			report "$service's $fact: new"
		fi
		previous[$service/$fact]=$value
	done <<<"$values"
}

# exit_with 0|1 SERVICE makes the service's program exit with that status. The exit can kill the shell that causes it.
exit_with() {
	local signals=(TERM USR1)
	[ "$(execute "$2" "echo sending; sleep 0.5; kill -${signals[$1]} 1")" = sending ]
}

# crash SERVICE makes the service's program fail, and waits until it runs again.
crash() {
	local run
	run=$(execute "$1" 'cat /tmp/run') && exit_with 1 "$1" && within 120 execute "$1" "grep -qvx $run /tmp/run"
}

# has_started SERVICE COUNT succeeds if the service, which adds a line to log/SERVICE at each start, has added COUNT.
has_started() { [ -e "log/$1" ] && (($(wc -l <"log/$1") >= $2)); }

# restarts SERVICE... reports whether each service has started a second time.
restarts() {
	local service
	for service; do
		if has_started "$service" 2; then report "$service: started again"; else report "$service: stays stopped"; fi
	done
}

# reply_to SERVICE HOST prints what HOST replies to the service.
reply_to() { execute "$1" "for try in 1 2 3 4; do timeout 2 wget -qO- http://$2/ && exit; sleep 1; done; echo unreachable"; }

# load_image NAME VERSION gives the tag NAME:1 to a new image. No other project may use that tag.
load_image() {
	"$suite/images" "$@" >"$work/image.tar" || return
	case $engine in
	docker) docker load --input "$work/image.tar" >&2 ;;
	troupe) troupe image load "$work/image.tar" >&2 ;;
	esac
}

# restart_engine stops all containers with their engine, and starts the engine again.
restart_engine() {
	case $engine in
	docker) systemctl restart docker ;;
	troupe) echo 'reboot the node' && read -r ;; # compose_test.go responds
	esac
}
