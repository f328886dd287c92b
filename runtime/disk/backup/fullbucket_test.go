package backup

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/kopia/kopia/repo/blob"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
)

// Kopia repeats each upload for some seconds, so the cases run concurrently.
func TestRefusedUploadNamesItsReason(t *testing.T) {
	t.Parallel()
	cases := []struct{ code, message, want string }{
		{"AccessDenied", "Cannot upload files, storage cap exceeded.", "bucket backups is full (Cannot upload files, storage cap exceeded.)"},
		{"QuotaExceeded", "", "bucket backups is full"},
		{"AccessDenied", "Read-only key", "Read-only key"},
	}
	failures := make([]chan error, len(cases))
	for i, c := range cases {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPut {
				http.Error(w, fmt.Sprintf("<Error><Code>%s</Code><Message>%s</Message></Error>", c.code, c.message), http.StatusForbidden)
				return
			}
			http.Error(w, "<Error><Code>NoSuchKey</Code></Error>", http.StatusNotFound)
		}))
		t.Cleanup(server.Close)
		bucket := &messages.Bucket{Endpoint: server.Listener.Addr().String(), Plain: true, Name: "backups", Region: "here", AccessKey: "a", SecretKey: "b"}
		s := must.Get(storageOf(t.Context(), order.Order{Bucket: bucket}))(t)
		failures[i] = make(chan error, 1)
		go func() {
			failures[i] <- s.PutBlob(t.Context(), "s1", payload("data"), blob.PutOptions{GetModTime: new(time.Time)})
		}()
	}
	for i, c := range cases {
		got := describe(fmt.Errorf("write a session marker: %w", <-failures[i]))
		if !strings.Contains(got, c.want) || strings.Contains(got, "is full") != strings.Contains(c.want, "is full") {
			t.Errorf("%s: got %q, want %q", c.code, got, c.want)
		}
	}
}
