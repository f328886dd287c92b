check() {
	changes sick process
	changes client process
	report "sick by name: $(reply_to client sick)"
}
has_failed_checks() { (($(wc -l <log/sick) >= 3)); }

step 'first up' up --wait
check
touch log/sick
step 'failing checks' within 120 has_failed_checks
check
step 'up while unhealthy' up --wait --wait-timeout 10
check
rm log/sick
step recovery within 60 up --wait
check

touch log/broken
exit_with 1 limited
step 'crash loop' exit_with 1 looping
if within 45 has_started looping 7; then report 'six restarts: prompt'; else report 'six restarts: delayed'; fi
within 60 has_started limited 2
if within 20 has_started limited 3; then report 'on-failure:1: keeps restarting'; else report 'on-failure:1: gives up'; fi
