up
inside app 'ls -A /seeded; stat -c "%n %u:%g %a" /private
	for dir in /etc /tmp /seeded /private; do touch $dir/new && echo "$dir is writable" || echo "$dir is read-only"; done'
