package installer

import (
	"archive/tar"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"

	"github.com/troupe-sh/troupe/deploy"
)

// A server lets a new host download an install script and an archive of its own programs, in exchange for a join
// token. An Offer has what the curl command needs: the script's URL, the token's header and the pin of the server's
// key.

const validToken = "valid-token"

type fixture struct {
	*Server
	http *httptest.Server
}

// newFixture starts an HTTPS server that offers programs for arch, or for this host if arch is empty. A request for
// OfferPath needs no token, because ServeOffer leaves authorization to its caller.
func newFixture(t *testing.T, arch string) *fixture {
	t.Helper()
	dir := t.TempDir()
	for _, name := range deploy.Programs() {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("program "+name), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	server := httptest.NewUnstartedServer(nil)
	s := New(Config{
		Dir: dir, Version: "v1.2.3", Arch: arch, Certificate: server.Certificate, Log: slog.New(slog.DiscardHandler),
		Address:    netip.MustParseAddrPort(server.Listener.Addr().String()),
		ValidToken: func(token string) bool { return token == validToken },
	})
	server.Config.Handler = s.Before(http.HandlerFunc(s.ServeOffer))
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)
	return &fixture{s, server}
}

func (f *fixture) request(t *testing.T, method, path, token string) *http.Response {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, f.http.URL+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set(tokenHeader, token)
	response, err := f.http.Client().Do(r)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { response.Body.Close() })
	return response
}

func (f *fixture) offer(t *testing.T) (offer Offer) {
	t.Helper()
	if err := json.NewDecoder(f.request(t, http.MethodGet, OfferPath, "").Body).Decode(&offer); err != nil {
		t.Fatal(err)
	}
	return offer
}

func TestOfferLeadsToTheScript(t *testing.T) {
	f := newFixture(t, "arm64")
	offer := f.offer(t)
	if offer.URL != f.http.URL+scriptPath || offer.Arch != "arm64" || offer.Header != tokenHeader {
		t.Errorf("got the offer %+v, want the script's URL, arm64 and the token header", offer)
	}
	script, err := io.ReadAll(f.request(t, http.MethodGet, scriptPath, validToken).Body)
	if want := "url='" + f.http.URL + archivePath + "' pin='" + offer.Pin + "'"; err != nil || !strings.Contains(string(script), want) {
		t.Errorf("the script lacks %s: %v\n%s", want, err, script)
	}
}

// readArchive returns the contents of a tar.gz by file name.
func readArchive(t *testing.T, r io.Reader) map[string]string {
	t.Helper()
	compressed, err := gzip.NewReader(r)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for archive := tar.NewReader(compressed); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		content, err := io.ReadAll(archive)
		if err != nil {
			t.Fatal(err)
		}
		files[header.Name] = string(content)
	}
	return files
}

func TestArchivePassesOnTheInstalledLicences(t *testing.T) {
	for _, docs := range []string{"doc", "share/doc/troupe"} {
		f := newFixture(t, "")
		installed := fstest.MapFS{"copyright": {Data: []byte("ours")}, "THIRD_PARTY_LICENSES": {Data: []byte("theirs")}}
		dir := filepath.Join(f.config.Dir, "..", docs)
		if err := os.CopyFS(dir, installed); err != nil {
			t.Fatal(err)
		}
		files := readArchive(t, f.request(t, http.MethodGet, archivePath, validToken).Body)
		for name, want := range installed {
			if got := files["doc/"+name]; got != string(want.Data) {
				t.Errorf("%s from %s: got %q, want %q", name, docs, got, want.Data)
			}
		}
		if err := os.RemoveAll(dir); err != nil { // the fixtures share a parent directory
			t.Fatal(err)
		}
	}
}

func TestArchiveHasEverythingThatInstallNeeds(t *testing.T) {
	files := readArchive(t, newFixture(t, "").request(t, http.MethodGet, archivePath, validToken).Body)
	want := map[string]string{"install.sh": "#!/bin/sh", "troupe.service": "ExecStart=", "agent.yaml": "troupe config schema"}
	for _, name := range deploy.Programs() {
		want["bin/"+name] = "program " + name
	}
	for name, text := range want {
		if !strings.Contains(files[name], text) {
			t.Errorf("%s lacks %q", name, text)
		}
	}
}

func TestRefusals(t *testing.T) {
	f := newFixture(t, "")
	if err := os.Remove(filepath.Join(f.config.Dir, "troupe-backup")); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		method, path, token string
		code                int
		text                string
	}{
		{http.MethodGet, scriptPath, "", http.StatusUnauthorized, "echo 'troupe: the join token is not valid"},
		{http.MethodGet, archivePath, "other", http.StatusUnauthorized, "the join token is not valid"},
		{http.MethodPost, archivePath, validToken, http.StatusMethodNotAllowed, "only GET"},
		{http.MethodGet, scriptPath, validToken, http.StatusConflict, "troupe-backup is not in the same directory"},
		{http.MethodGet, OfferPath, "", http.StatusConflict, "troupe-backup is not in the same directory"},
	} {
		response := f.request(t, c.method, c.path, c.token)
		body, err := io.ReadAll(response.Body)
		if err != nil || response.StatusCode != c.code || !strings.Contains(string(body), c.text) {
			t.Errorf("%+v: got %d %q, %v", c, response.StatusCode, body, err)
		}
	}
}

func TestDownloadsBeyondTheLimitWait(t *testing.T) {
	config := newFixture(t, "").config
	synctest.Test(t, func(t *testing.T) {
		s := New(config)
		for range maxDownloads {
			s.downloads <- struct{}{}
		}
		download := func() int {
			response := httptest.NewRecorder()
			s.serveArchive(response, httptest.NewRequest(http.MethodGet, archivePath, nil))
			return response.Code
		}
		if code := download(); code != http.StatusServiceUnavailable {
			t.Errorf("while all slots stay taken: status %d, want 503", code)
		}
		queued := make(chan int)
		go func() { queued <- download() }()
		synctest.Wait()
		<-s.downloads
		if code := <-queued; code != http.StatusOK || len(s.downloads) != maxDownloads-1 {
			t.Errorf("after a slot became free: status %d, %d slots taken; want 200 and the slot released again", code, len(s.downloads))
		}
	})
}
