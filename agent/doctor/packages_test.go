package doctor

import (
	"strings"
	"testing"
)

// On a host without the required programs, the remedies use the package manager that fits /etc/os-release. RHEL's
// relatives, including Oracle Linux (ol), get containerd from Docker's package containerd.io. The unsynchronized clock
// adds another remedy that installs a package.
func TestRemediesFitTheDistribution(t *testing.T) {
	for release, want := range map[string]string{
		"ID=ubuntu\nID_LIKE=debian\n":                    "apt-get install containerd",
		"ID=fedora\n":                                    "dnf install containerd",
		"ID=\"amzn\"\nID_LIKE=\"fedora\"\n":              "dnf install containerd",
		"ID=\"ol\"\nID_LIKE=\"fedora\"\n":                "containerd.io",
		"ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"\n": "containerd.io",
	} {
		f := healthyHost()
		f.files["/etc/os-release"], f.containerdErr, f.programs, f.clockSynced = release, ErrNotFound, nil, false
		for _, found := range Examine(t.Context(), f, subject) {
			if found.Check == "containerd" && !strings.HasSuffix(found.Remedy, want) ||
				strings.Contains(found.Remedy, "apt-get") && !strings.Contains(want, "apt-get") {
				t.Errorf("os-release %q: the remedy is for another distribution: %+v", release, found)
			}
		}
	}
}
