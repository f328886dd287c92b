# Like nginx, the proxy keeps using the address that it looked up before the step.
look_up() { address=$(within 60 execute proxy 'timeout 3 wget -O/dev/null http://app/ 2>/tmp/log && grep -oE "([0-9]+\.){3}[0-9]+" /tmp/log'); }
check_app() { changes app process hostname /tmp /named; }
check() {
	local known=$address
	check_app
	look_up
	report "app at its earlier address: $(reply_to proxy "$known")"
}

step 'first up' up
check_app
changes proxy process
look_up
step 'unchanged up' up
check
step crash crash app
check
step restart compose restart app
check
step stop compose stop app
report "$(count app)"
step start compose start app
check
step 'second stop' compose stop app
step 'up after stop' up
check
export EDIT=1
step edit up
check
step force-recreate up --force-recreate app
check
changes proxy process
step down compose down
report "$(count app)"
step 'up after down' up
check_app
