package upgrade

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/text/encoding/unicode"
	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

const (
	archiveFile = "troupe_2.0.0_linux_amd64.tar.gz"
	content     = "the programs"
)

var checksum = fmt.Sprintf("%x", sha256.Sum256([]byte(content)))

func writeRelease(t *testing.T, sums string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range map[string]string{archiveFile: content, checksumsFile: sums} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// cleanSums is a valid SHA256SUMS file.
var cleanSums = checksum + "  " + archiveFile + "\n" + checksum + "  troupe_2.0.0_amd64.deb\n" + checksum + "  troupe-cli_2.0.0_darwin_arm64.tar.gz\n"

// Each variant of SHA256SUMS is read from a directory and over HTTP. The result is a part of the error, or "<nil>".
func TestReleases(t *testing.T) {
	wide, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(cleanSums)
	for sums, want := range map[string]string{
		cleanSums: "<nil>",
		"\ufeff" + strings.ReplaceAll(cleanSums, "\n", "\r\n"): "<nil>",
		wide: "<nil>",
		strings.ToUpper(checksum) + " *" + archiveFile:             "<nil>",
		checksum + "  ./" + archiveFile:                            "<nil>",
		strings.Repeat("0", 64) + "  " + archiveFile:               "does not match its checksum",
		cleanSums + checksum + "  troupe_2.0.1_linux_arm64.tar.gz": "lists the versions 2.0.0 and 2.0.1",
		checksum + "  ../" + archiveFile:                           "lists no file",
		"<html>":                                                   "lists no file",
	} {
		dir := writeRelease(t, sums)
		server := httptest.NewServer(http.FileServer(http.Dir(dir)))
		for _, source := range []string{dir, server.URL, server.URL + "/"} {
			r, err := openRelease(t.Context(), source)
			if err == nil {
				err = r.fetch(t.Context(), r.archives["amd64"], enoughSpace)
				r.close()
			}
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%q from %s: %v, want %q", sums, source, err, want)
			}
		}
		withPassword := strings.Replace(server.URL, "//", "//ci:secret@", 1) + "/missing"
		if _, err := openRelease(t.Context(), withPassword); !strings.Contains(fmt.Sprint(err), "404") || strings.Contains(err.Error(), "secret") {
			t.Errorf("a wrong URL: %v", err)
		}
		server.Close()
	}
}

// enoughSpace is a disk space guard that never fails. A real guard's writer fails when the directory's disk fills up.
func enoughSpace(string) io.Writer { return io.Discard }

var errDiskFull = errors.New("the disk is nearly full")

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, errDiskFull }

// A release at a URL fails during its download, before any call. A local one fails while the snapshot is saved.
func TestAFullLocalDiskStopsTheUpgrade(t *testing.T) {
	dir := writeRelease(t, cleanSums)
	server := httptest.NewServer(http.FileServer(http.Dir(dir)))
	defer server.Close()
	for source, calls := range map[string][]string{dir: {"snapshot"}, server.URL: nil} {
		cluster := newFakeCluster()
		u := &upgrader{cluster: cluster, out: io.Discard, progress: io.Discard, snapshotDir: t.TempDir(), guard: func(string) io.Writer { return fullDisk{} }}
		r, err := openRelease(t.Context(), source)
		if err != nil {
			t.Fatal(err)
		}
		err = u.run(t.Context(), r)
		r.close()
		if left, _ := os.ReadDir(u.snapshotDir); !errors.Is(err, errDiskFull) || !slices.Equal(cluster.calls, calls) || len(left) > 0 {
			t.Errorf("%s: %v, calls %q, files %v", source, err, cluster.calls, left)
		}
	}
}

// A release's package version must be matched with the Go module version that its agent reports.
func TestVersionsOfPrograms(t *testing.T) {
	for _, c := range []struct {
		release, reported string
		want              bool
	}{
		{"1.2.3", "v1.2.3", true},
		{"1.2.3", "v1.2.30", false},
		{"1.2.3-rc1", "v1.2.3", false},
		{"1.2.3+4.1a2b3c4", "v1.2.4-0.20261230120000-1a2b3c4d5e6f", true},
		{"0~20261230120000.1a2b3c4d", "v0.0.0-20261230120000-1a2b3c4d5e6f", true},
		{"0~20261230120000.1a2b3c4d", "v0.0.0-20261230120000-1a2b3c4d5e6f+dirty", false},
		{"0~20261230120000.1a2b3c4d", "v0.0.0-20261229120000-ffffffffffff", false},
		{"0~20261230120000.1a2b3c4d", "(devel)", false},
	} {
		if got := (&release{version: c.release}).isVersion(c.reported); got != c.want {
			t.Errorf("%+v: isVersion = %t", c, got)
		}
	}
}

// fakeCluster has the followers a and c, the leader b and the worker w. It records changes in calls.
type fakeCluster struct {
	mu     sync.Mutex
	leader string
	all    map[string]*messages.Installation
	errs   map[string]error // of queries
	// afterTrial runs when a node has accepted the release.
	afterTrial func(node string) error
	calls      []string
}

func newFakeCluster() *fakeCluster {
	c := &fakeCluster{leader: "b", all: map[string]*messages.Installation{}, errs: map[string]error{}, afterTrial: func(string) error { return nil }}
	for _, name := range []string{"a", "b", "c", "w"} {
		c.all[name] = &messages.Installation{Method: messages.Installation_SCRIPT, Version: "v1.0.0", Architecture: "amd64", RunningArchive: "old"}
	}
	return c
}

func (c *fakeCluster) nodes(context.Context) (all []node, _ error) {
	for name := range c.all {
		all = append(all, node{name: name, role: map[string]role{c.leader: leader, "w": worker}[name]})
	}
	return all, nil
}

func (c *fakeCluster) saveSnapshot(_ context.Context, to io.Writer) error {
	c.calls = append(c.calls, "snapshot")
	_, err := io.WriteString(to, "the state")
	return err
}

func (c *fakeCluster) installation(_ context.Context, node string) (*messages.Installation, error) {
	if err := c.errs[node]; err != nil {
		return nil, err
	}
	return proto.CloneOf(c.all[node]), nil
}

func (c *fakeCluster) stage(_ context.Context, node string, archive io.Reader, checksum string, signed *messages.SignedChecksums) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.all[node].ReleaseKeys != nil && signed.GetSignature() == nil {
		return errors.New("not signed")
	}
	if data, _ := io.ReadAll(archive); string(data) != content || c.all[node].Directory == "full" {
		return errors.New("no space left on device")
	}
	c.all[node].StagedArchive, c.calls = checksum, append(c.calls, "stage")
	return nil
}

func (c *fakeCluster) startTrial(_ context.Context, node string, trial *messages.StartTrial) error {
	i := c.all[node]
	if i.ReleaseKeys != nil && trial.GetSigned().GetSignature() == nil {
		return errors.New("not signed")
	}
	if i.StagedArchive != trial.Archive {
		return errors.New("not staged")
	}
	i.RunningArchive, c.calls = trial.Archive, append(c.calls, node)
	return c.afterTrial(node)
}

func (c *fakeCluster) requireFeature(context.Context, string) error {
	return errors.New("an upgrade must not confirm itself")
}

// An upgrade saves a snapshot, uploads (stages) the release to the nodes, and then has one node at a time restart with
// it on trial. In calls, a node's name stands for its trial. want is a part of the error, or "<nil>". A node that does
// not become healthy during its trial rolls itself back. A node that was installed from a .deb package must be upgraded
// by hand.
func TestUpgrades(t *testing.T) {
	const all = "snapshot stage stage stage stage "
	for name, c := range map[string]struct {
		prepare     func(*fakeCluster, *upgrader)
		calls, want string
	}{
		"followers, the leader, workers": {func(*fakeCluster, *upgrader) {}, all + "a c b w", "<nil>"},
		"a dry run":                      {func(_ *fakeCluster, u *upgrader) { u.dryRun = true }, "", "<nil>"},
		"a repeated run": {func(c *fakeCluster, _ *upgrader) {
			c.all["a"].RunningArchive, c.all["b"].StagedArchive, c.all["c"].StagedArchive = checksum, checksum, checksum
		}, "snapshot stage c b w", "<nil>"},
		"the leader changes": {func(c *fakeCluster, _ *upgrader) {
			c.afterTrial = func(string) error { c.leader = "c"; return nil }
		}, all + "a b c w", "<nil>"},
		"a response is lost": {func(c *fakeCluster, _ *upgrader) { c.afterTrial = func(string) error { return sdk.ErrNoAgent } }, all + "a c b w", "<nil>"},
		"a rollback": {func(c *fakeCluster, _ *upgrader) {
			c.afterTrial = func(node string) error {
				if node == "c" {
					c.all[node].RunningArchive, c.all[node].Trial = "old", &messages.Trial{State: messages.Trial_ROLLED_BACK, Message: "it crashed"}
				}
				return nil
			}
		}, all + "a c", "node c rolled back to v1.0.0: it crashed\nThe upgrade stopped after 1 of 4"},
		"a node does not return": {func(c *fakeCluster, _ *upgrader) {
			c.afterTrial = func(node string) error { c.errs[node] = sdk.ErrNoAgent; return nil }
		}, all + "a", "node a has not reported a result"},
		"another server fails meanwhile": {func(c *fakeCluster, _ *upgrader) {
			c.afterTrial = func(string) error { c.errs["b"] = sdk.ErrNoAgent; return nil }
		}, all + "a", "server b is not healthy"},
		"a server is down":      {func(c *fakeCluster, _ *upgrader) { c.errs["c"] = sdk.ErrNoAgent }, "", "a, b, w: waiting, because server c is not healthy"},
		"a server is too old":   {func(c *fakeCluster, _ *upgrader) { c.errs["c"] = errors.ErrUnsupported }, "", "c: its version is older than this command"},
		"a worker is down":      {func(c *fakeCluster, _ *upgrader) { c.errs["w"] = sdk.ErrNoAgent }, "snapshot stage stage stage a c b", "w: it does not respond"},
		"a disk is full":        {func(c *fakeCluster, _ *upgrader) { c.all["w"].Directory = "full" }, "snapshot stage stage stage", "on node w: no space left on device; no node was restarted"},
		"another architecture":  {func(c *fakeCluster, _ *upgrader) { c.all["w"].Architecture = "arm64" }, "", "no archive for linux/arm64, which node w needs"},
		"no snapshot directory": {func(_ *fakeCluster, u *upgrader) { u.snapshotDir += "/missing" }, "", "save a snapshot"},
		"a server has a package": {func(c *fakeCluster, _ *upgrader) {
			c.all["a"].Method, c.all["a"].RunningArchive = messages.Installation_DEB, ""
		}, "snapshot stage stage c b", "apt install ./troupe_2.0.0_amd64.deb\n  w: waiting, because workers are upgraded after all servers"},
		"the package is upgraded": {func(c *fakeCluster, _ *upgrader) {
			c.all["a"].Method, c.all["a"].RunningArchive, c.all["a"].Version = messages.Installation_DEB, "", "v2.0.0"
		}, "snapshot stage stage stage c b w", "<nil>"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := newFakeCluster()
				u := &upgrader{cluster: cluster, out: io.Discard, progress: io.Discard, timeout: time.Minute, snapshotDir: t.TempDir(), guard: enoughSpace}
				c.prepare(cluster, u)
				r, err := openRelease(t.Context(), writeRelease(t, cleanSums))
				if err == nil {
					err = u.run(t.Context(), r)
				}
				if !strings.Contains(fmt.Sprint(err), c.want) || !slices.Equal(cluster.calls, strings.Fields(c.calls)) {
					t.Errorf("calls %q and the error:\n%v\nwant %q and %q", cluster.calls, err, c.calls, c.want)
				}
			})
		})
	}
}
