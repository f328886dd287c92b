# Runs a command as another user, with the image's own programs. Arguments: USER GROUP COMMAND...
user=$1 group=$2
shift 2
fail() {
	echo "error: --user: $1" >&2
	exit 126
}

account='' uid=$user gid=0 HOME=/
[ -r /etc/passwd ] && while IFS=: read -r name _ id primary _ home _; do
	if [ "$user" = "$name" ] || [ "$user" = "$id" ]; then
		account=$name uid=$id gid=$primary HOME=$home
		break
	fi
done </etc/passwd
case $uid in *[!0-9]*) fail "the container has no user $user: use a name from its /etc/passwd, or a number" ;; esac
export HOME

if [ -n "$group" ]; then
	account='' gid=$group
	[ -r /etc/group ] && while IFS=: read -r name _ id _; do
		[ "$group" = "$name" ] && gid=$id
	done </etc/group
	case $gid in *[!0-9]*) fail "the container has no group $group: use a name from its /etc/group, or a number" ;; esac
fi

if [ "$(id -u)" = "$uid" ]; then
	if [ -z "$group" ] || [ "$(id -g)" = "$gid" ]; then
		exec "$@"
	fi
fi
advice='use "troupe compose run --user", which starts a new container'
[ "$(id -u)" = 0 ] || fail "the container does not run as root, so it cannot change its user: $advice"

groups=--clear-groups
[ -n "$account" ] && groups=--init-groups
if setpriv --reuid "$uid" --regid "$gid" $groups true 2>/dev/null; then
	exec setpriv --reuid "$uid" --regid "$gid" $groups -- "$@"
fi
# BusyBox's setpriv cannot change the user. Its su takes only names, and its nsenter only numbers.
if [ -n "$account" ] && su -m -s /bin/sh -- "$account" -c true </dev/null 2>/dev/null; then
	exec su -m -s /bin/sh -- "$account" -c 'exec "$@"' sh "$@"
fi
if nsenter -F -S "$uid" -G "$gid" true 2>/dev/null; then
	exec nsenter -F -S "$uid" -G "$gid" -- "$@"
fi
fail "the container lacks setpriv and su, or the capabilities SETUID and SETGID: $advice"
