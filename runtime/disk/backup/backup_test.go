//go:build integration

package backup

import (
	"bytes"
	"io/fs"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/snapshot"
	"golang.org/x/net/webdav"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

// Backups go to a Kopia repository. An order.Order is the agent's request to the backup process: Path is the volume's
// directory, URL (WebDAV) or Bucket is the repository, and Keep is the number of backups to retain.

// fixture is a volume and its repository, which is opened only once because key derivation is slow.
type fixture struct {
	t *testing.T
	order.Order
	repo     repo.Repository
	onReport func(order.Report) error // receives the backup's reports, such as the request to pause the pods
}

func newFixture(t *testing.T, o order.Order) *fixture {
	t.Helper()
	o.Verb, o.Key, o.Private, o.Scratch, o.Disk, o.Volume = order.BackUp, "key", t.TempDir(), tree.Scratch{Dir: t.TempDir()}, "disk", "one"
	r, err := openRepository(t.Context(), o)
	must.Succeed(t, err)
	return &fixture{t, o, r, func(order.Report) error { return nil }}
}

func serveDir(t *testing.T, dir string) string {
	server := httptest.NewServer(&webdav.Handler{FileSystem: webdav.Dir(dir), LockSystem: webdav.NewMemLS()})
	t.Cleanup(server.Close)
	return server.URL
}

func (s *fixture) backUp() (order.Report, error) {
	all, err := snapshots(s.t.Context(), s.repo)
	must.Succeed(s.t, err)
	return backUp(s.t.Context(), s.repo, s.Order, all, s.onReport)
}

// restored restores every backup, and returns a description of each.
func (s *fixture) restored() (trees []string) {
	all, err := snapshots(s.t.Context(), s.repo)
	must.Succeed(s.t, err)
	for _, m := range all {
		o := order.Order{Path: treetest.Dir(s.t), Backup: backupOf(m).ID}
		for range 2 { // as after a crash
			_, err := restore(s.t.Context(), s.repo, o, all)
			must.Succeed(s.t, err)
		}
		trees = append(trees, treetest.Describe(s.t, o.Path))
	}
	return trees
}

// Files change at random (treetest.Stir) during six backups. The three that are kept must each restore the volume as
// it was during the pause.
func TestBackupIsPointInTime(t *testing.T) {
	s := newAgingBucket(t, 3)
	var statesAtPause []string
	r := rand.New(rand.NewPCG(5, 6))
	s.onReport = func(q order.Report) error { // pods write right before the pause and right after it
		if treetest.Stir(r, s.Path, 30); q.Pause {
			statesAtPause = append(statesAtPause, treetest.Describe(t, s.Path))
		}
		return nil
	}
	for range 6 {
		_, err := s.backUp()
		must.Succeed(t, err)
	}
	s.collectGarbage()
	if got, want := strings.Join(s.restored(), "\n"), strings.Join(statesAtPause[3:], "\n"); got != want {
		t.Errorf("the restored files are\n%s\nwant\n%s", got, want)
	}
}

// A scheduled backup expires only the scheduled backups of its volume: neither manual ones, nor those from before the
// volume was re-created ("two"). A manual backup's keep applies to all. want is the total afterwards. A keep of 0
// expires nothing.
func TestScheduleExpiresOnlyItsOwnBackups(t *testing.T) {
	s := newFixture(t, order.Order{Path: treetest.Dir(t), URL: serveDir(t, treetest.Dir(t))})
	for i, step := range []struct {
		volume     string
		scheduled  bool
		keep, want int
	}{{"one", false, 0, 1}, {"one", true, 1, 2}, {"one", true, 1, 2}, {"two", true, 1, 3}, {"two", true, 1, 3}, {"two", false, 2, 2}} {
		s.Volume, s.Scheduled, s.Keep = step.volume, step.scheduled, step.keep
		_, err := s.backUp()
		all, listErr := snapshots(t.Context(), s.repo)
		if must.Succeed(t, err, listErr); len(all) != step.want {
			t.Errorf("step %d: got %d backups, want %d", i, len(all), step.want)
		}
	}
}

func TestClusterBackupExpiresOnlyItsOwnKind(t *testing.T) {
	s := newFixture(t, order.Order{Path: treetest.Dir(t), URL: serveDir(t, treetest.Dir(t))})
	take := func(volume string, scheduled bool, cluster *messages.ClusterBackup) string {
		s.Volume, s.Scheduled, s.ClusterBackup = volume, scheduled, cluster
		report, err := s.backUp()
		must.Succeed(t, err)
		return report.Backups[0].ID
	}
	keepOne := &messages.ClusterBackup{Keep: 1}
	want := []string{take("one", true, nil), take("one", false, nil), take("predecessor", false, keepOne)}
	take("one", false, keepOne)
	want = append(want, take("one", false, keepOne), take("one", false, &messages.ClusterBackup{}))
	all, err := snapshots(t.Context(), s.repo)
	must.Succeed(t, err)
	var got []string
	for _, m := range all {
		got = append(got, backupOf(m).ID)
	}
	if !slices.Equal(got, want) {
		t.Errorf("the backups are %v, want %v", got, want)
	}
}

// The noise cannot be compressed, whereas "salaries" shrinks to almost nothing. 100,000 bytes is an allowance for
// metadata. The walk checks that no plaintext is stored, and corrupts the large files for the last step.
func TestBackupIsDeduplicatedEncryptedAndVerified(t *testing.T) {
	dir := t.TempDir()
	s := newFixture(t, order.Order{Path: treetest.Dir(t), URL: serveDir(t, dir), Keep: 1})
	noise := make([]byte, 1<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
	for name, content := range map[string][]byte{"noise": noise, "again": noise, "salaries": bytes.Repeat([]byte("salaries "), 100_000)} {
		must.Succeed(t, os.WriteFile(filepath.Join(s.Path, name), content, 0o600))
	}
	first, err := s.backUp()
	if must.Succeed(t, err); first.Sent < 1<<20 || first.Sent > 2<<20+100_000 { // the two identical files may be uploaded concurrently
		t.Errorf("%d bytes are stored; want 1 to about 2 MiB", first.Sent)
	}
	must.Succeed(t, os.WriteFile(filepath.Join(s.Path, "once more"), noise, 0o600))
	second, err := s.backUp()
	if must.Succeed(t, err); second.Sent > 100_000 {
		t.Errorf("uploaded %d bytes for duplicate content", second.Sent)
	}
	must.Succeed(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		content, _ := os.ReadFile(path)
		if bytes.Contains(content, []byte("salaries")) || bytes.Contains(content, noise[:32]) {
			t.Errorf("%s is not encrypted", path)
		}
		if len(content) < 100_000 {
			return err
		}
		for i := 0; i < len(content); i += 50_000 {
			content[i]++
		}
		return os.WriteFile(path, content, 0o600)
	}))
	if _, err := s.backUp(); err == nil || !strings.Contains(err.Error(), "cannot be read back") {
		t.Errorf("damaged repository: got %v, want a read-back error", err)
	}
	if all, err := snapshots(t.Context(), s.repo); err != nil || len(all) != 1 || backupOf(all[0]).ID != second.Backups[0].ID {
		t.Errorf("a backup that failed has changed the list: %v, %v", all, err)
	}
}

// The first backup is dated 400 days ahead, and must still be the one that expires.
func TestBackupsKeepTheirOrderAfterAClockJump(t *testing.T) {
	s := newFixture(t, order.Order{Path: t.TempDir(), Keep: 2, URL: serveDir(t, t.TempDir())})
	_, err := s.backUp()
	must.Succeed(t, err)
	all, err := snapshots(t.Context(), s.repo)
	must.Succeed(t, err)
	ctx, w, err := s.repo.NewWriter(t.Context(), repo.WriteSessionOptions{})
	must.Succeed(t, err)
	all[0].StartTime = all[0].StartTime.Add(400 * 24 * time.Hour)
	must.Succeed(t, snapshot.UpdateSnapshot(ctx, w, all[0]), w.Flush(ctx), w.Close(ctx))
	var want []string
	for _, name := range []string{"second", "third"} {
		must.Succeed(t, os.WriteFile(filepath.Join(s.Path, name), nil, 0o600))
		_, err := s.backUp()
		must.Succeed(t, err)
		want = append(want, treetest.Describe(t, s.Path))
	}
	if got := s.restored(); strings.Join(got, "|") != strings.Join(want, "|") {
		t.Errorf("the backups are %q, want the last two in order: %q", got, want)
	}
}

func TestReferencedBackupDoesNotExpire(t *testing.T) {
	s := newFixture(t, order.Order{Path: t.TempDir(), URL: serveDir(t, t.TempDir()), Scheduled: true, Keep: 1})
	s.Referenced = []string{must.Get(s.backUp())(t).Backups[0].ID}
	for range 2 {
		must.Get(s.backUp())(t)
	}
	if all := must.Get(snapshots(t.Context(), s.repo))(t); len(all) != 2 || backupOf(all[0]).ID != s.Referenced[0] {
		t.Errorf("%d backups remain, want the referenced one and the last", len(all))
	}
}
