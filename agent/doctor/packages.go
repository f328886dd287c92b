package doctor

import (
	"slices"
	"strings"
)

// packageCommands are the commands that remedies name on one family of distributions.
type packageCommands struct{ containerd, runc, reinstallRunc, timeSync string }

// packages returns the commands for the host's distribution. Debian's are the default.
func (e *examination) packages() packageCommands {
	dnf := packageCommands{
		containerd: "dnf install containerd", runc: "dnf install runc",
		reinstallRunc: "dnf reinstall $(rpm -qf /usr/bin/runc)", // runc or containerd.io
		timeSync:      "dnf install chrony && systemctl enable --now chronyd",
	}
	switch ids := e.distributionIDs(); {
	case slices.Contains(ids, "rhel"), slices.Contains(ids, "ol"):
		// These have no containerd package. Docker's includes runc, and replaces the distribution's.
		dnf.containerd = "dnf install dnf-plugins-core && dnf config-manager --add-repo https://download.docker.com/linux/rhel/docker-ce.repo && dnf install --allowerasing containerd.io"
		dnf.runc = dnf.containerd
		return dnf
	case slices.Contains(ids, "fedora"):
		return dnf
	}
	return packageCommands{
		containerd: "apt-get install containerd", runc: "apt-get install runc",
		reinstallRunc: "apt-get install --reinstall runc", timeSync: "apt-get install systemd-timesyncd, or chrony",
	}
}

// distributionIDs returns ID and ID_LIKE of os-release(5), or nothing if the file is unreadable.
func (e *examination) distributionIDs() (ids []string) {
	text, _ := e.ReadFile("/etc/os-release")
	for line := range strings.Lines(text) {
		if key, value, _ := strings.Cut(strings.TrimSpace(line), "="); key == "ID" || key == "ID_LIKE" {
			ids = append(ids, strings.Fields(strings.Trim(value, `"'`))...)
		}
	}
	return ids
}
