# Checks that the parts demo and clone share.
source test/long/kernel/guest/expect.sh
url=http://198.51.100.2/

sign_and_read() { curl -fsS -m 10 "${url}entries" -d "$1" && curl -fsS -m 10 "${url}entries"; }

check_guestbook() {
	expect 'the guestbook stores an entry' "boot $BOOT" sign_and_read "boot $BOOT"
	expect 'all replicas are ready' '^2 1 3$' troupe get deployments -o 'jsonpath={.items[*].status.readyReplicas}'
	expect 'containers have an AppArmor profile and 1048576 open files' '\(enforce\).*open files +1048576 +1048576 ' \
		troupe exec deployment/guestbook -- cat /proc/1/attr/current /proc/1/limits
}

# run_demo COMMAND... checks the URL that COMMAND prints.
run_demo() {
	"$@" | tee /var/log/demo.log
	grep -qx "The guestbook is at $url" /var/log/demo.log
	grep -q '^The supervisor restarted the actor' /var/log/demo.log
	expect "the system's containerd runs the pods" RUNNING ctr --namespace troupe tasks ls
}

leftovers() {
	{ nft list tables; ctr namespaces ls -q; ls /sys/fs/cgroup /var/lib /run; ip -o link; ps -eo comm=; cat /proc/mounts; } | grep troupe || true
}
