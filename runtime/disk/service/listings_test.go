package service

import (
	"context"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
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
	request := httptest.NewRequest("PROPFIND", path, nil)
	request.Header.Set("Depth", depth)
	response := httptest.NewRecorder()
	serveListing(webdav.Handler{FileSystem: files, LockSystem: webdav.NewMemLS()}, response, request)
	return response
}

func TestASubdirectoryCanBeRemovedAtEachStepOfItsListing(t *testing.T) {
	dir := t.TempDir()
	subdirectory := filepath.Join(dir, "p")
	must.Succeed(t, os.WriteFile(filepath.Join(dir, formatFile), nil, 0o600))
	for removeAt := 1; ; removeAt++ {
		must.Succeed(t, os.Mkdir(subdirectory, 0o700))
		steps := 0
		files := observedDir{webdav.Dir(dir), func() {
			if steps++; steps == removeAt {
				must.Succeed(t, os.Remove(subdirectory))
			}
		}}
		if got := propfind(files, "/p/", "1"); got.Code != http.StatusMultiStatus {
			t.Errorf("removed at step %d: got %d %s, want a listing", removeAt, got.Code, got.Header().Get(causeHeader))
		}
		if steps < removeAt {
			return
		}
	}
}

func TestMissingBlobsAndRepositoriesAreNotFound(t *testing.T) {
	dir := t.TempDir()
	if code := propfind(webdav.Dir(dir), "/p/", "1").Code; code != http.StatusNotFound {
		t.Errorf("a subdirectory of a missing repository: got %d, want 404", code)
	}
	must.Succeed(t, os.WriteFile(filepath.Join(dir, formatFile), nil, 0o600))
	if code := propfind(webdav.Dir(dir), "/p/blob.f", "0").Code; code != http.StatusNotFound {
		t.Errorf("a missing blob: got %d, want 404", code)
	}
}
