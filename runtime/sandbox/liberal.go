package sandbox

import (
	"io/fs"
	"os"
	"strings"

	"k8s.io/apimachinery/pkg/util/version"
)

// tcpBeLiberalSysctl is the sysctl that makes conntrack accept out-of-window TCP packets, like kube-proxy's
// conntrack.tcpBeLiberal. Before Linux 6.1 they would otherwise skip reverse NAT, and their receiver would
// reset the connection.
const tcpBeLiberalSysctl = "net/netfilter/nf_conntrack_tcp_be_liberal"

// fixedKernel is the first version that does not need the sysctl.
var fixedKernel = version.MustParseGeneric("6.1")

// needsTCPBeLiberal reports whether the host, whose file system is root, needs the sysctl and has no operator's
// setting for it in a sysctl file.
func needsTCPBeLiberal(root fs.FS) bool {
	release, err := fs.ReadFile(root, "proc/sys/kernel/osrelease")
	if err != nil {
		return false
	}
	v, err := version.ParseGeneric(strings.TrimSpace(string(release)))
	if err != nil || !v.LessThan(fixedKernel) {
		return false
	}
	for _, pattern := range []string{"etc/sysctl.conf", "etc/sysctl.d/*.conf", "run/sysctl.d/*.conf", "usr/local/lib/sysctl.d/*.conf", "usr/lib/sysctl.d/*.conf"} {
		files, _ := fs.Glob(root, pattern) // the patterns are well-formed
		for _, file := range files {
			text, err := fs.ReadFile(root, file)
			if err != nil {
				continue
			}
			for line := range strings.Lines(string(text)) {
				key, _, _ := strings.Cut(strings.TrimLeft(line, " \t-"), "=") // a leading "-" only means to ignore errors
				if strings.ReplaceAll(strings.TrimSpace(key), ".", "/") == tcpBeLiberalSysctl {
					return false
				}
			}
		}
	}
	return true
}

// ensureTCPBeLiberal sets the sysctl if needed. It does not exist until conntrack is loaded, in which case a later call
// sets it.
func ensureTCPBeLiberal() error {
	if _, err := os.Stat("/proc/sys/" + tcpBeLiberalSysctl); err != nil || !needsTCPBeLiberal(os.DirFS("/")) {
		return nil
	}
	return setSysctl(tcpBeLiberalSysctl, "1")
}
