package service

import (
	"context"
	"encoding/xml"
	"errors"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/net/webdav"

	"github.com/troupe-sh/troupe/internal/must"
)

// observedDir calls step before each stat, and before and after each open.
type observedDir struct {
	webdav.Dir
	step func()
}

func (d observedDir) Stat(ctx context.Context, name string) (fs.FileInfo, error) {
	d.step()
	return d.Dir.Stat(ctx, name)
}

func (d observedDir) OpenFile(ctx context.Context, name string, flag int, mode os.FileMode) (webdav.File, error) {
	d.step()
	defer d.step()
	return d.Dir.OpenFile(ctx, name, flag, mode)
}

func propfind(files webdav.FileSystem, path, depth string) *httptest.ResponseRecorder {
	request := httptest.NewRequest("PROPFIND", "/secret"+path, nil)
	request.Header.Set("Depth", depth)
	response := httptest.NewRecorder()
	serveListing(webdav.Handler{Prefix: "/secret", FileSystem: files, LockSystem: webdav.NewMemLS()}, response, request)
	return response
}

func countBlobs(t *testing.T, body []byte) (count int) {
	var listing struct {
		Paths []string `xml:"response>href"`
	}
	must.Succeed(t, xml.Unmarshal(body, &listing))
	for _, path := range listing.Paths {
		if strings.HasSuffix(path, ".f") {
			count++
		}
	}
	return count
}

func TestListingIsCompleteOrFailsWhenTheRepositoryChanges(t *testing.T) {
	removeEmpty := func(dir string) error { return os.Remove(filepath.Join(dir, "p/empty")) }
	unmount := func(dir string) error { return errors.Join(os.Rename(dir, dir+".away"), os.Mkdir(dir, 0o700)) }
	for _, c := range []struct {
		name, path string
		blobs      int
		change     func(dir string) error
		mayFail    bool
	}{
		{name: "the listed directory is removed", path: "/p/empty/", change: removeEmpty},
		{name: "a subdirectory is removed", path: "/p/", blobs: 2, change: removeEmpty},
		{name: "the disk is unmounted", path: "/p/", blobs: 2, change: unmount, mayFail: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			for changeAt := 1; ; changeAt++ {
				dir := filepath.Join(t.TempDir(), "repository")
				must.Succeed(t, os.MkdirAll(filepath.Join(dir, "p/empty"), 0o700))
				for _, name := range []string{formatFile, "p/a.f", "p/b.f"} {
					must.Succeed(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
				}
				steps := 0
				got := propfind(observedDir{webdav.Dir(dir), func() {
					if steps++; steps == changeAt {
						must.Succeed(t, c.change(dir))
					}
				}}, c.path, "1")
				complete := got.Code == http.StatusMultiStatus && countBlobs(t, got.Body.Bytes()) == c.blobs
				failedClearly := c.mayFail && got.Code == http.StatusFailedDependency
				if !complete && !failedClearly {
					t.Errorf("at step %d: got %d %s %s, want %d blobs", changeAt, got.Code, got.Header().Get(causeHeader), got.Body, c.blobs)
				}
				if steps < changeAt {
					return
				}
			}
		})
	}
}

func TestARemovedSubdirectoryIsEmptyWhenAWholeLocationIsServed(t *testing.T) {
	location := t.TempDir()
	dir := filepath.Join(location, "default/data")
	must.Succeed(t, os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, formatFile), nil, 0o600))
	if code := propfind(webdav.Dir(location), "/default/data/p/", "1").Code; code != http.StatusMultiStatus {
		t.Errorf("got %d, want a listing", code)
	}
}

func TestAMissingBlobIsNotFound(t *testing.T) {
	if code := propfind(webdav.Dir(t.TempDir()), "/p/blob.f", "0").Code; code != http.StatusNotFound {
		t.Errorf("got %d, want 404", code)
	}
}
