package diskusage

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

func TestVolumesCountOnceAndWithoutThePodsFiles(t *testing.T) {
	root := t.TempDir()
	content := make([]byte, mebibyte)
	must.Get(rand.Read(content))(t) // the file system may compress
	for _, file := range []string{"data/volumes/v/image", "srv/db/table", "data/pods/p/scratch", "unrelated"} {
		path := filepath.Join(root, file)
		must.Succeed(t, os.MkdirAll(filepath.Dir(path), 0o700))
		must.Succeed(t, os.WriteFile(path, content, 0o600))
	}
	hostPaths := []string{root + "/srv/db", root + "/srv", root + "/srv", root, root + "/data/pods", root + "/missing"}
	bytes, inodes, err := OfVolumes(root+"/data", func() []string { return hostPaths })(t.Context())
	must.Succeed(t, err)
	if bytes/mebibyte != 2 || inodes < 2 {
		t.Errorf("got %d bytes and %d inodes, want those of two files", bytes, inodes)
	}
}
