package lab

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
)

// identityEntries are the files of a disk image. The others tie a lab host to its directories and cgroups.
var identityEntries = []string{"pki", "seal.key", "journal", "journal.watermark", "history", "feed", "seeds.json", "members.json", "mesh.json"}

// CopyIdentity replaces the keys and the cluster state in the data directory to with those in from.
func CopyIdentity(t TB, from, to string) {
	t.Helper()
	for _, name := range identityEntries {
		source, target := filepath.Join(from, name), filepath.Join(to, name)
		if err := errors.Join(os.MkdirAll(to, 0o755), os.RemoveAll(target)); err != nil {
			t.Fatalf("%v", err)
		}
		if _, err := os.Stat(source); err != nil {
			continue
		}
		if _, err := output(exec.Command("cp", "-a", "--sparse=always", source, target)); err != nil {
			t.Fatalf("%v", err)
		}
	}
}
