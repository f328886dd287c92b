package service

import (
	"bytes"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

// A request with a repository ticket reaches only that repository, only from the ticket's
// holder, and stores no more than its body, whose size is checked against the free space.
// A ticket is a secret URL prefix with which another node can use a backup directory over WebDAV.
func FuzzRepositoryRequests(f *testing.F) {
	const holder, stored = "n2", "a blob"
	for _, method := range []string{"GET", "PUT", "DELETE", "MKCOL", "MOVE", "COPY", "PROPFIND", "LOCK"} {
		f.Add(holder, method, "/blob", "/new", []byte(nil))
		f.Add(holder, method, "/blob", "/../outside/secret", []byte(nil))
		f.Add(holder, method, "/../outside/secret", "/new", []byte("body"))
		f.Add(holder, method, "/", "/new", []byte(nil))
		f.Add(holder, method, "x/blob", "/new", []byte(nil))
		f.Add("n3", method, "/blob", "/new", []byte("body"))
	}
	f.Add(holder, "PROPFIND", "/", "", []byte(`<propfind xmlns="DAV:"><prop><getcontentlength/></prop></propfind>`))
	f.Fuzz(func(t *testing.T, node, method, path, destination string, body []byte) {
		// Confined fails the test if anything beside dir changes. ../outside/secret contains treetest.Secret.
		dir, s := treetest.Confined(t), New(Config{})
		ticket, err := s.CreateTicket(t.Context(), &messages.CreateTicket{Holder: holder, To: &messages.CreateTicket_Folder{Folder: dir}})
		must.Succeed(t, err, os.WriteFile(filepath.Join(dir, "blob"), []byte(stored), 0o600))
		before := treetest.Describe(t, dir)

		prefix := ticketPath + ticket.Secret
		r, response := httptest.NewRequestWithContext(t.Context(), "GET", "/", bytes.NewReader(body)), httptest.NewRecorder()
		r.Method, r.URL = method, &url.URL{Path: prefix + path}
		r.Header.Set("Destination", prefix+destination)
		// The callback returns the name of the authenticated node.
		h := s.Before(http.NotFoundHandler(), func(*http.Request) string { return node })
		treetest.CheckAllocation(t, body, func() { h.ServeHTTP(response, r) })

		if strings.Contains(response.Body.String(), treetest.Secret) && !bytes.Contains(body, []byte(treetest.Secret)) {
			t.Error("a file outside the repository was served")
		}
		if authorized := node == holder && (path == "" || path[0] == '/'); !authorized {
			if after := treetest.Describe(t, dir); response.Code != http.StatusGone || after != before {
				t.Errorf("an unauthorized request got status %d and left\n%s", response.Code, after)
			}
		}
		if got, limit := contentSize(t, dir), len(stored)+len(body); got > limit {
			t.Errorf("the repository holds %d bytes, want at most %d", got, limit)
		}
	})
}

// contentSize returns the total size of the regular files in dir.
func contentSize(t *testing.T, dir string) (size int) {
	t.Helper()
	must.Succeed(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(path)
		size += len(content)
		return err
	}))
	return size
}
