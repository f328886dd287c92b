package build

import (
	"crypto/sha256"
	"debug/elf"
	"fmt"
	"regexp"
	"strings"
	"sync"
)

// KubeletVersion is the version in this node's Node object: [Served], a dot and Troupe's own
// version. It is a valid semantic version, and differs between any two builds of different code.
var KubeletVersion = sync.OnceValue(func() string { return Served() + "." + shortVersion(Version(), programHash) })

// pseudoVersion matches the end of the version that Go gives an untagged commit.
var pseudoVersion = regexp.MustCompile(`(\d{8})\d{6}-([0-9a-f]{7})[0-9a-f]{5}$`)

// shortVersion turns a module version into a tag or DATE-COMMIT. If that does not identify the
// code, because it had uncommitted changes or no version control, it adds the program's hash.
func shortVersion(version string, hash func() string) string {
	if version == "(devel)" || version == "unknown" {
		return "devel-" + hash()
	}
	version, dirty := strings.CutSuffix(version, "+dirty")
	if m := pseudoVersion.FindStringSubmatch(version); m != nil {
		date, commit := m[1], m[2]
		version = date + "-" + commit
	}
	if dirty {
		version += "-dirty-" + hash()
	}
	return regexp.MustCompile(`[^0-9A-Za-z.-]`).ReplaceAllString(version, "-")
}

// programHash is derived from the Go build ID, which covers all of the program's source.
func programHash() string {
	f, err := elf.Open("/proc/self/exe")
	if err != nil {
		return "unknown"
	}
	defer f.Close()
	note := f.Section(".note.go.buildid")
	if note == nil {
		return "unknown"
	}
	id, err := note.Data()
	if err != nil {
		return "unknown"
	}
	return fmt.Sprintf("%.4x", sha256.Sum256(id))
}
