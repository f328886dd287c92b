package upgrade

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"aead.dev/minisign"

	"github.com/troupe-sh/troupe/deploy/signature"
	"github.com/troupe-sh/troupe/messages"
)

// Only w, which is upgraded last, has a release key. The CLI must verify the signature for it in advance. Each map key
// is a part of the error; signed is the text that was signed, and problem is the node's error in reading its key. From
// upgrade_test.go: newFakeCluster has the followers a and c, the leader b and the worker w, which are upgraded in that
// order. It records each change in calls. cleanSums is the release's valid SHA256SUMS file.
func TestOneNodeWithAKeyStopsTheUpgradeBeforeAnyChange(t *testing.T) {
	public, secret, _ := minisign.GenerateKey(nil)
	for want, c := range map[string]struct{ signed, problem string }{
		"<nil>":                           {signed: cleanSums},
		"built with SIGNING_KEY":          {},
		"does not match its signature":    {signed: "another release"},
		"correct its --release-key: lost": {signed: cleanSums, problem: "lost"},
	} {
		dir := writeRelease(t, cleanSums)
		if c.signed != "" {
			if err := os.WriteFile(filepath.Join(dir, signature.File), minisign.Sign(secret, []byte(c.signed)), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		cluster := newFakeCluster()
		cluster.all["w"].ReleaseKeys = &messages.ReleaseKeys{Keys: []string{public.String()}, Problem: c.problem}
		var progress strings.Builder
		u := &upgrader{cluster: cluster, out: io.Discard, progress: &progress, snapshotDir: t.TempDir(), guard: enoughSpace}
		r, err := openRelease(t.Context(), dir)
		if err != nil {
			t.Fatal(err)
		}
		err = u.run(t.Context(), r)
		if changed := len(cluster.calls) > 0; !strings.Contains(fmt.Sprint(err), want) || changed != (err == nil) {
			t.Errorf("got %v and the calls %q, want %q", err, cluster.calls, want)
		}
		if err == nil && !strings.Contains(progress.String(), "do not verify the release's signature: a, c, b\n") {
			t.Errorf("want a warning about the nodes without a key: %s", &progress)
		}
	}
}
