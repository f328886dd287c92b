#!/bin/sh
# Installs Troupe from a server node and joins its cluster. Arguments go to "troupe up".
#
# The root shell reads the script from standard input, which keeps the token out of sudo's
# log. All work starts in the last line of that script, so a truncated download does nothing.
shell='sh'
if [ "$(id -u)" != 0 ]; then
	command -v sudo >/dev/null || { echo "troupe: run this command as root" >&2; exit 1; }
	shell='sudo sh'
fi
$shell -eus -- "$@" <<'END'
# The server inserts the settings here.

fail() {
	echo "troupe: $*" >&2
	exit 1
}

check_platform() {
	case $(uname -m) in
	x86_64) own=amd64 ;;
	aarch64) own=arm64 ;;
	*) own=$(uname -m) ;;
	esac
	[ "$(uname -s)/$own" = "Linux/$arch" ] ||
		fail "the server has programs for Linux/$arch, but this host is $(uname -s)/$own: install a release for this host, then run \"troupe up --detach --join TOKEN\""
}

# check_installed refuses to replace an installation, which could downgrade a running node.
check_installed() {
	troupe=$(dirname "$(command -v trouped)")/troupe
	found=$("$troupe" version --client) || fail "$troupe does not work, although trouped is installed next to it: reinstall or remove Troupe"
	found=${found#Client: troupe }
	found=${found%%,*}
	[ "$found" = "$version" ] ||
		fail "Troupe $found is already installed, and the server runs $version: upgrade or uninstall it first, or keep it and run \"troupe up --detach --join TOKEN\""
	echo "troupe $version is already installed"
}

has_release_key() {
	case " $* " in *" --release-key"[\ =][!\ ]*) return 0 ;; esac
	grep -qs '^[^#]*releaseKey' /etc/troupe/agent.yaml
}

install_from_server() {
	if has_release_key "$@"; then
		fail "this host has a release key, but a server's programs have no signature: install the signed release $version with \"install.sh --release-key FILE\", then run this command again"
	fi
	work=$(mktemp -d)
	trap 'rm -rf "$work"' EXIT
	trap 'exit 1' HUP INT TERM
	echo "downloading troupe $version from $url"
	status=$(echo "$header: $token" | curl --silent --show-error --insecure --pinnedpubkey "$pin" --header @- \
		--connect-timeout 20 --output "$work/archive" --write-out '%{http_code}' "$url") ||
		fail "the download failed, so nothing was installed: run the command again"
	[ "$status" = 200 ] || fail "$(cat "$work/archive")"
	tar -xzmof "$work/archive" -C "$work" || fail "cannot unpack the programs in $work, so nothing was installed: check its free space"
	rm "$work/archive"
	sh "$work/install.sh"
	rm -rf "$work"
	troupe=/usr/local/bin/troupe
}

main() {
	PATH=$PATH:/usr/local/bin
	check_platform
	if command -v trouped >/dev/null; then check_installed; else install_from_server "$@"; fi
	PATH=$PATH:/usr/sbin:/sbin exec "$troupe" up --detach --join "$token" "$@"
}

main "$@" </dev/null
END
