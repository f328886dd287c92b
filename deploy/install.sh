#!/bin/sh
# Installs or upgrades Troupe from a release. "install.sh --help" lists the options.
#
# A node's programs are in PREFIX/lib/troupe/releases/NAME, behind the link PREFIX/lib/troupe/current.
# "troupe upgrade" uses the same layout, and runs --refresh after it has moved the link.
#
# All work starts in the last line, so a truncated download does nothing.
set -eu

usage() {
	cat <<'EOF'
Usage: install.sh [OPTION...] [SOURCE]

Installs or upgrades Troupe. SOURCE is a directory or a base URL with the files of a
release; the default is the directory of this script. The archive is verified against
SHA256SUMS from the same place.

On Linux, the script installs all programs, the packages that they need, and the systemd
service troupe. It does not start the service: run "troupe up --detach" afterwards.
On macOS it installs only the CLI.

  --prefix DIR   install the programs in DIR/bin (default /usr/local)
  --release-key FILE
                 require a signature by one of the public keys in FILE; needs minisign
                 (default for a node: releaseKey in /etc/troupe/agent.yaml)
  --client       install only the CLI; root is not needed if you can write to DIR
  --no-service   do not install the systemd service
  --uninstall    stop the agent and its pods, and remove the installed files;
                 the configuration and the data directory are kept
EOF
}

fail() {
	echo "install.sh: $*" >&2
	exit 1
}

has() { command -v "$1" >/dev/null 2>&1; }

parse_arguments() {
	prefix=/usr/local client='' service=yes uninstall='' refresh='' source='' key_file=''
	here=
	if [ -f "$0" ]; then here=$(cd "$(dirname "$0")" && pwd); fi
	case $here in */lib/troupe) prefix=${here%/lib/troupe} ;; esac # the installed copy
	while [ $# -gt 0 ]; do
		case $1 in
		--prefix)
			[ $# -gt 1 ] || fail "--prefix needs a directory"
			prefix=$2
			shift
			;;
		--prefix=*) prefix=${1#*=} ;;
		--release-key)
			[ -n "${2:-}" ] || fail "--release-key needs a file"
			key_file=$2
			shift
			;;
		--release-key=) fail "--release-key needs a file" ;;
		--release-key=*) key_file=${1#*=} ;;
		--client) client=yes ;;
		--no-service) service= ;;
		--uninstall) uninstall=yes ;;
		--refresh) refresh=yes ;;
		-h | --help)
			usage
			exit
			;;
		-*) fail "unknown option $1; see --help" ;;
		*)
			[ -z "$source" ] || fail "more than one source: $source and $1"
			source=$1
			;;
		esac
		shift
	done
	case $prefix in /?*) prefix=${prefix%/} ;; *) fail "--prefix $prefix: must be an absolute path, such as /usr/local" ;; esac
	root=$prefix/lib/troupe
	manifest=$root/files
	config=/etc/troupe/agent.yaml
}

detect_platform() {
	case $(uname -s) in
	Linux) os=linux product=troupe ;;
	Darwin) os=darwin product=troupe-cli client=yes ;;
	*) fail "$(uname -s) is not supported; on Windows, unpack troupe.exe from the zip archive" ;;
	esac
	case $(uname -m) in
	x86_64 | amd64) arch=amd64 ;;
	aarch64 | arm64) arch=arm64 ;;
	*) arch=$(uname -m) ;;
	esac
	if [ -n "$client" ] || [ ! -d /run/systemd/system ]; then service=; fi
}

check_host() {
	if [ -z "$client" ]; then
		[ "$(id -u)" = 0 ] || fail "run this as root, or install only the CLI with --client --prefix DIR"
	elif [ -e "$manifest" ]; then
		fail "$prefix holds a node's programs, which must have one version: run this without --client"
	fi
	if [ -n "$service" ] || [ "$prefix" = /usr/local ] || [ "$prefix" = /usr ]; then
		if dpkg-query -S /usr/bin/trouped >/dev/null 2>&1 || rpm -qf /usr/bin/trouped >/dev/null 2>&1; then
			fail "Troupe is installed as a package: upgrade it with the package manager, or remove the package first"
		fi
	fi
	if [ -n "$service" ] && [ -f /etc/systemd/system/troupe.service ]; then
		fail "/etc/systemd/system/troupe.service would take precedence over the new unit and keep running the old programs: remove it first, or add --no-service"
	fi
	case $service:$prefix in
	yes:*[!A-Za-z0-9/._+-]*) fail "--prefix $prefix: a systemd unit needs a path of letters, digits and / . _ + -; choose another, or add --no-service" ;;
	esac
	mkdir -p "$prefix/bin" 2>/dev/null || true
	[ -w "$prefix/bin" ] || fail "cannot write to $prefix/bin: run this as root, or choose another --prefix"
}

# busybox_wget_https URL FILE rejects a download that left HTTPS, because BusyBox's wget follows every redirect.
busybox_wget_https() {
	timeout=
	if wget --help 2>&1 | grep -q -e '-T SEC'; then timeout=60; fi # optional in BusyBox
	wget -q -S ${timeout:+-T "$timeout"} -O "$2" "$1" 2>"$work/headers" || return
	if grep -iE '^ *location:' "$work/headers" | grep -qivE '^ *location:[[:space:]]*(https://|/)'; then
		fail "refused a redirect that does not lead to HTTPS: configure the server to redirect to HTTPS"
	fi
}

# wget_https URL FILE follows redirects itself, because wget cannot limit them to HTTPS.
wget_https() {
	url=$1
	if ! wget --help 2>&1 | grep -q -e --max-redirect; then
		busybox_wget_https "$@"
		return
	fi
	for _ in 1 2 3 4 5 6 7 8 9 10; do
		if wget --quiet --server-response --max-redirect 0 --tries 1 --timeout 60 --output-document "$2" "$url" 2>"$work/headers"; then return; fi
		location=$(tr -d '\r' <"$work/headers" | awk 'tolower($1) == "location:" { print $2; exit }')
		url=${url%%\?*}
		case ${location%%\?*} in
		'') return 1 ;;
		https://*) url=$location ;;
		//*) url=https:$location ;;
		/*) url=$(printf %s "$url" | cut -d / -f 1-3)$location ;;
		*://*) fail "refused a redirect from HTTPS to ${location%%:*}: configure the server to redirect to HTTPS" ;;
		*) url=${url%/*}/$location ;;
		esac
	done
	return 1
}

# fetch NAME copies a file of the release into $work.
fetch() {
	case $source in
	http://* | https://*)
		scheme=${source%%:*}
		if has curl; then
			curl --fail --silent --show-error --location --proto-redir "=https,$scheme" --connect-timeout 20 --speed-limit 1 --speed-time 60 --output "$work/$1" "${source%/}/$1" || {
				[ $? != 1 ] || fail "refused a redirect that does not lead to HTTPS: configure the server to redirect to HTTPS"
				false
			}
		elif has wget && [ "$scheme" = https ]; then
			wget_https "${source%/}/$1" "$work/$1"
		elif has wget; then
			wget --quiet --tries 1 --timeout 60 --output-document "$work/$1" "${source%/}/$1"
		else
			fail "downloading needs curl or wget"
		fi
		;;
	*) cp -- "$source/$1" "$work/$1" ;;
	esac || fail "cannot get $1 from $source, which must hold the files of a ${key_file:+signed }release"
}

sha256() {
	if has sha256sum; then sha256sum <"$1"; else shasum -a 256 <"$1"; fi | cut -d ' ' -f 1
}

# plain_text prints ASCII text that was saved in UTF-8 or UTF-16, without byte order marks and carriage returns.
plain_text() { LC_ALL=C tr -cd '\11\12\15\40-\176' | tr '\r' '\n'; }

# find_key_file defaults $key_file to the agent's setting. It fails rather than overlook one.
find_key_file() {
	if [ -n "$key_file$client" ] || [ ! -e "$config" ]; then return; fi
	setting=$(plain_text <"$config" | sed -E 's/(^|[[:space:]])#.*//' | grep releaseKey) || return 0
	key_file=$(printf %s "$setting" | sed -E "s/^ *releaseKey *:[[:space:]]*[\"']?//; s/[\"']?[[:space:]]*\$//")
	case $key_file in /*) ;; *) fail "$config: write releaseKey on one line with an absolute path, or add --release-key FILE" ;; esac
}

# verify_signature checks $work/SHA256SUMS against the keys in $key_file.
verify_signature() {
	if [ -z "$key_file" ]; then
		echo "install.sh: warning: without --release-key, the release's signature is not verified" >&2
		return
	fi
	has minisign || fail "verifying the release needs minisign: install that package, then run this again"
	[ -r "$key_file" ] || fail "--release-key: cannot read the file $key_file"
	keys=$(plain_text <"$key_file" | sed 's/untrusted comment:.*//; s/#.*//' | awk '{ for (i = 1; i <= NF; i++) print $i }')
	if printf '%s\n' "$keys" | grep -qvxE 'RW[A-Za-z0-9+/]{54}'; then
		fail "$key_file must hold only minisign public keys: use the .pub file of \"minisign -G\""
	fi
	fetch SHA256SUMS.minisig
	for key in $keys; do
		if minisign -V -q -P "$key" -m "$work/SHA256SUMS" 2>/dev/null; then return; fi
	done
	fail "SHA256SUMS was changed, or no key in $key_file has signed it, so nothing was installed: check the key, and download the release again"
}

# unpack sets $tree to a directory with the contents of this platform's archive, and $checksum to the archive's.
unpack() {
	checksum=
	source=${source:-$here}
	[ -n "$source" ] || fail "specify the directory or base URL of a release; see --help"
	find_key_file
	if [ -f "$source/bin/troupe" ] && [ -f "$source/install.sh" ]; then # an unpacked archive
		[ -z "$key_file" ] || fail "$source is an unpacked archive, which has no signature: specify the directory or base URL of a signed release"
		tree=$source
		return
	fi
	fetch SHA256SUMS
	verify_signature
	entry=$(grep -E "^[0-9a-f]{64}  ${product}_[^/ ]+_${os}_$arch\.tar\.gz\$" "$work/SHA256SUMS") ||
		fail "$source has no archive for $os/$arch"
	[ "$(echo "$entry" | wc -l)" -eq 1 ] || fail "SHA256SUMS in $source lists several versions for $os/$arch: keep one release in each directory"
	archive=${entry##* } checksum=${entry%% *}
	fetch "$archive"
	[ "$(sha256 "$work/$archive")" = "$checksum" ] ||
		fail "$archive does not match its checksum in SHA256SUMS, so nothing was installed: download the release again"
	tar -xzof "$work/$archive" -C "$work" || fail "cannot unpack $archive in $work; set TMPDIR to a directory with more free space"
	tree=$work/${archive%.tar.gz}
	[ -d "$tree" ] || fail "$archive holds another version or architecture than its name says, so nothing was installed"
}

# dnf_install_containerd runs before the other packages are chosen, because Docker's
# containerd.io includes runc and conflicts with the package of that name.
dnf_install_containerd() {
	echo "installing containerd"
	dnf -q -y install containerd </dev/null >/dev/null ||
		fail "dnf could not install containerd, so Troupe was not installed. On RHEL and its derivatives, install Docker's package, then run this again:
    dnf install dnf-plugins-core
    dnf config-manager --add-repo https://download.docker.com/linux/rhel/docker-ce.repo
    dnf install --allowerasing containerd.io"
}

install_dependencies() {
	missing='' iproute=iproute2
	if has dnf && ! has apt-get; then
		iproute=iproute
		has containerd || dnf_install_containerd
	fi
	for pair in containerd:containerd runc:runc nft:nftables ip:$iproute mkfs.ext4:e2fsprogs; do
		has "${pair%:*}" || missing="$missing ${pair#*:}"
	done
	has update-ca-certificates || has update-ca-trust || [ -s /etc/ssl/certs/ca-certificates.crt ] || missing="$missing ca-certificates"
	[ -n "$missing" ] || return 0
	echo "installing$missing"
	# shellcheck disable=SC2086 # $missing is a list
	if has apt-get; then
		apt-get -qq update || true # one unreachable repository need not matter
		# A new cloud host often holds the dpkg lock for its first updates.
		DEBIAN_FRONTEND=noninteractive apt-get -qq -y -o DPkg::Lock::Timeout=300 install --no-install-recommends $missing </dev/null >/dev/null ||
			fail "apt-get could not install$missing, so Troupe was not installed"
	elif has dnf; then
		dnf -q -y install $missing </dev/null >/dev/null || fail "dnf could not install$missing, so Troupe was not installed"
	else
		fail "install these packages, then run this again:$missing"
	fi
}

# stage DIR PROGRAM... copies the programs into a new directory $staged/bin below DIR. Renaming
# them later cannot fail for lack of space, and does not disturb running programs.
stage() {
	parent=$1
	shift
	mkdir -p "$parent"
	staged=$(mktemp -d "$parent/.troupe.XXXXXX")
	chmod 755 "$staged"
	mkdir "$staged/bin"
	install -m 755 "$@" "$staged/bin/" || fail "cannot copy the programs to $parent, so nothing was installed"
	version=$("$staged/bin/troupe" version --client) || fail "the programs do not run on this host, so nothing was installed"
	version=${version#Client: }
	version=${version%%,*}
}

# add_release makes $tree the current release, and keeps only the previous one beside it.
add_release() {
	install -m 755 "$tree/install.sh" "$staged/"
	install -m 644 "$tree"/*.service "$tree/agent.yaml" "$staged/"
	if [ -d "$tree/doc" ]; then cp -R "$tree/doc" "$staged/doc"; fi
	if [ -n "$checksum" ]; then echo "$checksum" >"$staged/archive.sha256"; fi
	sync "$staged"/bin/* "$staged/bin" "$staged"
	name=$(printf %s "${version#troupe }" | tr -cd 'A-Za-z0-9.+~-')-${staged##*.}
	previous=$(readlink "$root/current") || previous=
	mv "$staged" "$root/releases/$name"
	ln -sfn "releases/$name" "$root/current.new"
	mv -fT "$root/current.new" "$root/current"
	for release in "$root"/releases/*; do
		case ${release#"$root"/} in "releases/$name" | "$previous") ;; *) rm -rf "$release" ;; esac
	done
}

# record FILE creates the directory of FILE and lists FILE for --uninstall.
record() {
	mkdir -p "${1%/*}" "${manifest%/*}"
	grep -qsxF "$1" "$manifest" || echo "$1" >>"$manifest"
}

install_extras() {
	record "$root/install.sh"
	install -m 755 "$tree/install.sh" "$root/install.sh"
	for pair in bash:bash-completion/completions/troupe zsh:zsh/site-functions/_troupe fish:fish/vendor_completions.d/troupe.fish; do
		record "$prefix/share/${pair#*:}"
		"$tree/bin/troupe" completion "${pair%:*}" >"$prefix/share/${pair#*:}"
	done
	manual=$prefix/share/doc/troupe
	rm -rf "$manual"
	if [ -d "$tree/doc" ]; then
		mkdir -p "${manual%/*}"
		ln -s "$tree/doc" "$manual"
	fi
}

install_service() {
	for unit in "$tree"/*.service; do
		file=/usr/local/lib/systemd/system/${unit##*/}
		record "$file"
		sed "s#/usr/bin/troupe#$prefix/bin/troupe#g; s#/usr/share/doc/troupe#$manual#g" "$unit" >"$file"
		[ -f "$manual/README.md" ] || sed -i '/^Documentation=/d' "$file"
	done
	if [ ! -e $config ]; then
		mkdir -p "${config%/*}"
		install -m 644 "$tree/agent.yaml" $config
	fi
	systemctl daemon-reload
	[ -n "$upgrade" ] || systemctl --quiet enable troupe.service
}

link_programs() {
	for program in "$tree"/bin/*; do
		link=$prefix/bin/${program##*/}
		record "$link"
		ln -sfn "$program" "$prefix/bin/.troupe.new"
		mv -fT "$prefix/bin/.troupe.new" "$link"
	done
}

# refresh_all updates the files outside the current release.
refresh_all() {
	tree=$root/current
	link_programs
	install_extras
	if [ -n "$service" ]; then install_service; fi
}

install_all() {
	check_host
	work=$(mktemp -d) staged=''
	trap 'rm -rf "$work" ${staged:+"$staged"}' EXIT
	trap 'exit 1' HUP INT TERM
	unpack
	if [ -n "$client" ]; then
		stage "$prefix/bin" "$tree/bin/troupe"
		mv -f "$staged/bin/troupe" "$prefix/bin/"
	else
		stage "$root/releases" "$tree"/bin/*
		upgrade=
		if [ -e "$prefix/bin/trouped" ] && [ -e /usr/local/lib/systemd/system/troupe.service ]; then upgrade=yes; fi
		install_dependencies
		add_release
		refresh_all
	fi
	echo "installed $version in $prefix/bin"
	if [ -n "$service" ] && systemctl --quiet is-active troupe.service; then
		systemctl restart troupe.service || fail 'the new agent did not start; see "journalctl -u troupe"'
		echo "restarted the service troupe; containers kept running"
	elif [ -z "$client" ] && [ -z "$service" ]; then
		echo "no systemd service was installed, so nothing starts the agent after a reboot"
	fi
}

uninstall_all() {
	[ -f "$manifest" ] || fail "$manifest does not exist, so install.sh has not installed a node in $prefix; after --client, delete $prefix/bin/troupe"
	[ "$(id -u)" = 0 ] || fail "run this as root"
	if grep -q '/troupe\.service$' "$manifest"; then
		systemctl --quiet disable --now troupe.service
		"$prefix/bin/troupe" config check $config >/dev/null 2>&1 || config=
		"$prefix/bin/troupe" down ${config:+--config "$config"} || fail "the agent's pods could not be stopped, so nothing was removed"
	else
		service=
		for process in /proc/[0-9]*; do
			case $(readlink "$process/exe" 2>/dev/null) in
			"$prefix"/bin/troupe[d-]* | "$root"/releases/*/bin/troupe[d-]*) fail "an agent from $prefix/bin is running: stop it with \"troupe down\" first" ;;
			esac
		done
	fi
	while read -r file; do rm -f "$file"; done <"$manifest"
	rm -rf "$root" "$prefix/share/doc/troupe"
	if [ -n "$service" ]; then systemctl daemon-reload; fi
	echo "removed Troupe from $prefix; its configuration and data are kept"
}

main() {
	umask 022
	PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin
	parse_arguments "$@"
	detect_platform
	if [ -n "$uninstall" ]; then
		uninstall_all
	elif [ -n "$refresh" ]; then
		upgrade=yes
		grep -qs '/troupe\.service$' "$manifest" || service=
		refresh_all
	else
		install_all
	fi
}

main "$@"
