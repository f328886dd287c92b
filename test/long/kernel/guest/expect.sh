# expect NAME PATTERN COMMAND... repeats COMMAND until its output matches PATTERN.
expect() {
	local name=$1 pattern=$2 output deadline=$((SECONDS + 300))
	shift 2
	until output=$("$@" 2>&1) && [[ $output =~ $pattern ]]; do
		if ((SECONDS > deadline)); then
			echo "FAILED: $name: \"$*\" printed \"$output\", expected $pattern"
			troupe get nodes,pods,events -o wide
			exit 1
		fi
		sleep 3
	done
	echo "ok: $name"
}
