package consul

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
)

// The provider registers again when a refresh returns errUnregistered. This Consul accepts every request.
func TestARenewedTokenRequiresANewRegistration(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	file := filepath.Join(t.TempDir(), "token")
	must.Succeed(t, os.WriteFile(file, []byte("old"), 0o600))
	self := registration(1).Member
	a := must.Get(newAgentClient(Config{Name: "x", Address: server.URL, TokenFile: file, Self: self, TTL: time.Hour}))(t)
	defer a.close()
	must.Succeed(t, a.register(t.Context(), self, "life"))
	must.Succeed(t, a.refresh(t.Context()))

	must.Succeed(t, os.WriteFile(file, []byte("new"), 0o600))
	if err := a.refresh(t.Context()); !errors.Is(err, errUnregistered) {
		t.Errorf("a refresh with the new token returned %v, want errUnregistered", err)
	}
	must.Succeed(t, a.register(t.Context(), self, "life"))
	must.Succeed(t, a.refresh(t.Context()))
}
