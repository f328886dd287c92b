//go:build integration

package archive

import (
	"archive/tar"
	"bytes"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/internal/volumetar"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

const (
	capability = "\x01\x00\x00\x02\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00" // cap_net_bind_service=ep
	// A POSIX ACL that gives user 1000 read and execute permission.
	acl = "\x02\x00\x00\x00\x01\x00\x07\x00\xff\xff\xff\xff\x02\x00\x05\x00\xe8\x03\x00\x00\x04\x00\x05\x00\xff\xff\xff\xff\x10\x00\x05\x00\xff\xff\xff\xff\x20\x00\x05\x00\xff\xff\xff\xff"
)

func openTree(t *testing.T, dir string) *tree.Tree {
	t.Helper()
	must.Succeed(t, os.MkdirAll(dir, 0o777))
	opened, err := tree.Open(dir)
	must.Succeed(t, err)
	t.Cleanup(func() { opened.Close() })
	return opened
}

func scratch(t *testing.T) tree.Scratch { return tree.Scratch{Dir: t.TempDir()} }

// extract unpacks an archive into dir. privileged is true for an administrator's import, and false for a tenant's.
func extract(t *testing.T, dir string, archive io.Reader, privileged bool) (*Extractor, error) {
	x := &Extractor{Tree: openTree(t, dir), Privileged: privileged, Check: func() error { return nil }}
	return x, x.Extract(t.Context(), archive)
}

// scan lists dir depth-first in name order, starting with dir itself. A hard link has its file's first name in SameAs.
func scan(t *testing.T, dir string) (entries []tree.Entry) {
	must.Succeed(t, openTree(t, dir).Walk(t.Context(), scratch(t), func(e tree.Entry) error {
		entries = append(entries, e)
		return nil
	}))
	return entries
}

func gnuTar(t *testing.T, in []byte, args ...string) []byte {
	t.Helper()
	c := exec.Command("tar", append([]string{"--xattrs"}, args...)...)
	c.Stdin, c.Stderr = bytes.NewReader(in), t.Output()
	out, err := c.Output()
	must.Succeed(t, err)
	return out
}

// Every combination of this package and GNU tar keeps all metadata. treetest.Describe lists the files with all that a
// copy must preserve. "program" is one byte followed by a hole of 16 MiB.
func TestRoundTrips(t *testing.T) {
	base := treetest.Dir(t)
	for seed := range uint64(3) {
		from := filepath.Join(base, "from")
		source := openTree(t, from)
		treetest.Stir(rand.New(rand.NewPCG(seed, 0)), from, 150) // random file operations
		special := filepath.Join(from, "special")
		must.Succeed(t, os.Mkdir(special, 0o755), os.WriteFile(special+"/program", []byte("x"), 0o755), os.Truncate(special+"/program", 16<<20),
			unix.Chmod(special+"/program", 0o4755), unix.Setxattr(special+"/program", "security.capability", []byte(capability), 0),
			unix.Setxattr(special+"/program", "trusted.a", []byte("b"), 0), os.WriteFile(special+"/plain", nil, 0o600),
			unix.Setxattr(special, volumetar.AccessACL, []byte(acl), 0), unix.Setxattr(special, volumetar.DefaultACL, []byte(acl), 0))
		want := treetest.Describe(t, from)
		var ours bytes.Buffer
		must.Succeed(t, Write(t.Context(), &ours, source, scratch(t), &volumetar.Warnings{}))
		if ours.Len() > 8<<20 {
			t.Errorf("the archive has %d bytes, so it includes holes", ours.Len())
		}
		for name, fill := range map[string]func(string) error{
			"ours": func(to string) error { _, err := extract(t, to, bytes.NewReader(ours.Bytes()), true); return err },
			"to GNU": func(to string) error {
				err := os.Mkdir(to, 0o777)
				gnuTar(t, ours.Bytes(), "-C", to, "--xattrs-include=*", "--numeric-owner", "-xp")
				return err
			},
			"from GNU": func(to string) error {
				_, err := extract(t, to, bytes.NewReader(gnuTar(t, nil, "-C", from, "-cS", ".")), true)
				return err
			},
		} {
			to := filepath.Join(base, "to")
			must.Succeed(t, fill(to))
			var st unix.Stat_t
			if must.Succeed(t, unix.Stat(to+"/special/program", &st)); st.Blocks > 100 {
				t.Errorf("%s: a sparse file has %d blocks", name, st.Blocks)
			}
			if got := treetest.Describe(t, to); got != want || !slices.EqualFunc(scan(t, to), scan(t, from), tree.Entry.Like) {
				t.Fatalf("seed %d, %s:\n%s\nwant:\n%s", seed, name, got, want)
			}
			must.Succeed(t, os.RemoveAll(to))
		}
		must.Succeed(t, os.RemoveAll(from))
	}
}

func archiveOf(t *testing.T, headers ...tar.Header) io.Reader {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, h := range headers {
		must.Succeed(t, w.WriteHeader(&h))
		_, err := w.Write(bytes.Repeat([]byte("x"), int(h.Size)))
		must.Succeed(t, err)
	}
	must.Succeed(t, w.Close())
	return &b
}

// Each archive tries to write outside through a link. It is either refused, or (with an empty refusal) the link is
// replaced instead of followed.
func TestNoEntryLeavesTheVolume(t *testing.T) {
	base := treetest.Dir(t)
	outside, volume := filepath.Join(base, "outside"), filepath.Join(base, "volume")
	must.Succeed(t, os.Mkdir(outside, 0o700), os.WriteFile(outside+"/file", []byte("kept"), 0o600))
	before := treetest.Describe(t, outside)
	toDir, toFile := tar.Header{Name: "link", Typeflag: tar.TypeSymlink, Linkname: outside}, tar.Header{Name: "link", Typeflag: tar.TypeSymlink, Linkname: "../outside/file"}
	for _, c := range []struct {
		refusal string
		headers []tar.Header
	}{
		{"leads through a symbolic link", []tar.Header{toDir, {Name: "link/file", Size: 1}}},
		{"leads through a symbolic link", []tar.Header{toDir, {Name: "link/new/dir/file"}}},
		{"not an earlier file", []tar.Header{toDir, {Name: "hard", Typeflag: tar.TypeLink, Linkname: "link/file"}}},
		{"also has a directory", []tar.Header{{Name: "link/a"}, toDir, {Name: "link/file"}}},
		{"", []tar.Header{toFile, {Name: "link", Size: 1, Mode: 0o777}}},
		{"", []tar.Header{toDir, {Name: "link/", Typeflag: tar.TypeDir, Mode: 0o777}, {Name: "link/file", Size: 1}}},
		{"", []tar.Header{toFile, {Name: "hard", Typeflag: tar.TypeLink, Linkname: "link", Mode: 0o777, Uid: 1}, {Name: "hard", Size: 1}}},
	} {
		if _, err := extract(t, volume, archiveOf(t, c.headers...), true); (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%+v: %v, want %q", c.headers, err, c.refusal)
		}
		var st unix.Stat_t
		if must.Succeed(t, unix.Stat(outside+"/file", &st), os.RemoveAll(volume)); st.Nlink != 1 || treetest.Describe(t, outside) != before {
			t.Fatalf("%+v changed another directory", c.headers)
		}
	}
}

// A tiny archive can describe huge sparse files.
func TestHolesAreLimited(t *testing.T) {
	const hole = 1 << 20
	from := t.TempDir()
	for name, size := range map[string]int64{"a": hole, "b": maxHoles} { // only the sum is too large
		must.Succeed(t, os.WriteFile(filepath.Join(from, name), nil, 0o644), os.Truncate(filepath.Join(from, name), size))
	}
	x, err := extract(t, t.TempDir(), bytes.NewReader(gnuTar(t, nil, "-C", from, "-cS", "a", "b")), false)
	if err == nil || !strings.Contains(err.Error(), `entry "b": the files, with their holes, exceed`) || x.Bytes != hole {
		t.Errorf("extracted %d bytes: %v; want only a, and an error for b", x.Bytes, err)
	}
}

// An unprivileged import drops devices, the setuid and setgid bits of files, and extended attributes such as
// capabilities.
func TestTenantsGainNoPrivileges(t *testing.T) {
	dir := treetest.Dir(t)
	x, err := extract(t, dir, archiveOf(t,
		tar.Header{Name: "device", Typeflag: tar.TypeChar, Devmajor: 1, Devminor: 3},
		tar.Header{Name: "shared", Typeflag: tar.TypeDir, Mode: 0o2775},
		tar.Header{Name: "shared/program", Mode: 0o6755, Size: 1, Uid: 7, PAXRecords: map[string]string{
			"SCHILY.xattr.security.capability": capability, "SCHILY.xattr.trusted.a": "b", "SCHILY.xattr.com.apple.quarantine": "c", "SCHILY.xattr.user.d": "e",
		}},
	), false)
	must.Succeed(t, err)
	got := scan(t, dir)
	if len(got) != 3 || got[1].Mode != unix.S_IFDIR|0o2775 || got[2].Mode != unix.S_IFREG|0o755 || got[2].UID != 7 || len(got[2].Attrs) != 1 || got[2].Attrs["user.d"] != "e" {
		t.Errorf("extracted %+v; want no device, and a program with mode 0755 and only user.d", got)
	}
	// There is one warning each for the device, the privileged metadata and the macOS attribute.
	if len(x.Warnings.Lines()) != 3 {
		t.Errorf("warnings: %q; want 3", x.Warnings.Lines())
	}
}

// exportWhile exports base/from, calls change when the content "trigger" is written, and extracts to base/to.
func exportWhile(t *testing.T, base string, change func()) (extracted []tree.Entry, warnings []string) {
	archive := &triggerBuffer{change: change}
	var w volumetar.Warnings
	must.Succeed(t, Write(t.Context(), archive, openTree(t, base+"/from"), scratch(t), &w))
	_, err := extract(t, base+"/to", archive, true)
	must.Succeed(t, err)
	return scan(t, base+"/to"), w.Lines()
}

type triggerBuffer struct {
	bytes.Buffer
	change func()
}

func (b *triggerBuffer) Write(p []byte) (int, error) {
	if string(p) == "trigger" {
		b.change()
	}
	return b.Buffer.Write(p)
}

// a/2 disappears before it is read, so its hard link b must carry the content. The entries are ".", a, a/1, b and c.
func TestFilesThatVanishDuringAnExport(t *testing.T) {
	base := treetest.Dir(t)
	from := base + "/from"
	must.Succeed(t, os.MkdirAll(from+"/a", 0o700), os.WriteFile(from+"/a/1", []byte("trigger"), 0o600),
		os.WriteFile(from+"/a/2", []byte("data"), 0o600), os.Link(from+"/a/2", from+"/b"), os.Link(from+"/a/2", from+"/c"))
	got, warnings := exportWhile(t, base, func() { must.Succeed(t, os.Rename(from+"/a", base+"/moved")) })
	if len(got) != 5 || got[3].Size != 4 || got[4].SameAs != "b" || len(warnings) != 1 {
		t.Errorf("got entries %+v, warnings %q; want a/1, b, its link c and one warning", got, warnings)
	}
}

// d/new can get the inode number of a and b, which have already been exported.
func TestAReusedInodeIsNotExportedAsAHardLink(t *testing.T) {
	base := treetest.Dir(t)
	from := base + "/from"
	must.Succeed(t, os.MkdirAll(from+"/d", 0o700), os.WriteFile(from+"/a", []byte("old"), 0o600), os.Link(from+"/a", from+"/b"),
		os.WriteFile(from+"/c", []byte("trigger"), 0o600), openTree(t, from).Settle())
	got, _ := exportWhile(t, base, func() {
		must.Succeed(t, os.Remove(from+"/a"), os.Remove(from+"/b"), os.WriteFile(from+"/d/new", []byte("newer"), 0o600))
	})
	if last := got[len(got)-1]; last.Path != "d/new" || last.Size != 5 {
		t.Errorf("got %+v; want d/new with its own 5 bytes", got)
	}
}

// The export proceeds in name order. While it writes b, a later file moves to a, which it has already passed.
func TestAnExportWarnsAboutFilesThatMoveOutOfItsWay(t *testing.T) {
	for _, moved := range []string{"/c", "/d/file"} {
		base := treetest.Dir(t)
		from := base + "/from"
		must.Succeed(t, os.MkdirAll(from+"/d", 0o700), os.WriteFile(from+"/b", []byte("trigger"), 0o600), os.WriteFile(from+moved, nil, 0o600))
		_, warnings := exportWhile(t, base, func() {
			now := time.Now() // the kernel's clock for timestamps lags
			must.Succeed(t, os.Rename(from+moved, from+"/a"), os.Chtimes(filepath.Dir(from+moved), now, now))
		})
		if len(warnings) != 1 {
			t.Errorf("%s is missing, with warnings %q", moved, warnings)
		}
	}
}

// heapSampler discards its input, and records the largest live heap at every MiB.
type heapSampler struct{ bytes, peak int }

func (h *heapSampler) Write(b []byte) (int, error) {
	if h.bytes += len(b); h.bytes >= 1<<20 {
		h.bytes, h.peak = 0, max(h.peak, treetest.LiveHeap())
	}
	return len(b), nil
}

// Each bulky file has about 3 KiB of names and attributes, so holding all of them would take about 9 MiB.
func TestAnExportsMemoryDoesNotGrowWithTheNumberOfFiles(t *testing.T) {
	dir := treetest.Dir(t)
	treetest.BulkyFiles(t, dir, 3000)
	before := treetest.LiveHeap()
	var heap heapSampler
	must.Succeed(t, Write(t.Context(), &heap, openTree(t, dir), scratch(t), &volumetar.Warnings{}))
	held := heap.peak - before
	t.Logf("the export holds %d KiB", held>>10)
	if heap.peak == 0 || held > 3<<20 {
		t.Error("want at most 3 MiB")
	}
}
