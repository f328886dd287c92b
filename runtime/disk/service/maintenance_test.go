package service

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/host"
)

func TestMaintenanceOfADirectory(t *testing.T) {
	t.Parallel()
	l := newLocation(t, "node:"+t.TempDir())
	repository := l.repositoryAt("default/data")
	must.Succeed(t, l.backUp("default/data", ""))
	file := func(name string) string { return filepath.Join(repository.GetFolder(), name) }
	exists := func(name string) bool {
		_, err := os.Stat(file(name))
		return err == nil
	}
	must.Succeed(t, os.Mkdir(file("p/old"), 0o700), os.WriteFile(file("p/old/a.f-1"), nil, 0o600), os.WriteFile(file("p/running.f-1"), nil, 0o600))
	must.Succeed(t, os.Chtimes(file("p/old/a.f-1"), time.Time{}, time.Now().AddDate(0, 0, -2)))
	clockErr := errors.New("skewed")
	server := l.Maintenance(func(context.Context) (host.Facts, error) { return host.Facts{MemoryFree: 2 << 30}, nil }, func(context.Context) error { return clockErr })
	request := &messages.MaintainRepository{Repository: repository, Cluster: "one"}

	if _, err := server.MaintainRepository(t.Context(), request); status.Code(err) != codes.Unavailable || !exists("p/old") {
		t.Fatalf("with a wrong clock: got %v, want a postponement", err)
	}
	clockErr = nil
	if result := must.Get(server.MaintainRepository(t.Context(), request))(t); result.Bytes == 0 || result.Error != "" || result.Skipped != "" {
		t.Errorf("got %v, want a size", result)
	}
	if !exists("kopia.maintenance.f") || exists("p/old") || !exists("p/running.f-1") {
		t.Error("want Kopia's record of the run, and only the recent partial upload")
	}
}

// The bucket never responds.
func TestBackupProcessStopsAtItsMemoryLimit(t *testing.T) {
	isolateAWS(t)
	l := withKeys(newLocation(t, "s3:"+serve(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })+"/backups"))
	_, err := l.runBackupProcess(t.Context(), l.repositoryAt("default/data"), order.Order{Verb: order.Maintain, MemoryLimit: 1 << 20}, nil)
	expectError(t, "maintain", err, "1 MiB of memory")
}

func listingStatus(h http.Handler) int {
	request := httptest.NewRequest("PROPFIND", "/", nil)
	request.Header.Set("Depth", "1")
	response := httptest.NewRecorder()
	h.ServeHTTP(response, request)
	return response.Code
}

func TestListingFailsIfAFileIsUnreadable(t *testing.T) {
	t.Parallel()
	l := newLocation(t, "node:"+t.TempDir())
	dir := l.repositoryAt("default/data").GetFolder()
	must.Succeed(t, os.MkdirAll(dir, 0o700))
	must.Succeed(t, os.Symlink("loop", filepath.Join(dir, "loop"))) // even root cannot read it
	expectError(t, "back up", l.backUp("default/data", ""), "loop")
}

func TestListingFailsIfAnotherNodeBreaksItOff(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "1000")
		w.WriteHeader(http.StatusMultiStatus)
		_, _ = io.WriteString(w, "<multistatus>")
	}))
	defer node.Close()
	dial := func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("tcp", node.Listener.Addr().String())
	}
	s := New(Config{To: func(string) (*http.Transport, error) { return &http.Transport{DialTLSContext: dial}, nil }})
	if code := listingStatus(must.Get(s.proxy(t.Context(), "other", func(error) {}))(t)); code != http.StatusBadGateway {
		t.Errorf("got %d, want an error", code)
	}
}

func TestAFailedMoveKeepsItsDestination(t *testing.T) {
	dir := t.TempDir()
	must.Succeed(t, os.WriteFile(filepath.Join(dir, "schedule"), nil, 0o600))
	request := httptest.NewRequest("MOVE", "/missing", nil)
	request.Header.Set("Destination", "/schedule")
	request.Header.Set("Overwrite", "T")
	must.Get(webdavHandler(dir, nil, "", order.Maintain))(t).ServeHTTP(httptest.NewRecorder(), request)
	must.Get(os.Stat(filepath.Join(dir, "schedule")))(t)
}
