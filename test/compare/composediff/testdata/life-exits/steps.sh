services=(unset never on-failure unless-stopped always)
exit_all() {
	local service
	for service in "${services[@]}"; do exit_with "$1" "$service" || return; done
	within 120 has_started always 2 && sleep 15 # for restarts that come later
}

for code in 0 1; do
	up
	step "exit $code" exit_all $code
	restarts "${services[@]}"
	compose down
	rm log/*
done
