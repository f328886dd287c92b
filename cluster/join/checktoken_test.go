package join

import (
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// ValidToken checks a single-use join token without consuming it. w is a cluster of one server (join_test.go).
func TestValidToken(t *testing.T) {
	w := newWorld(t)
	token, _, err := w.srv.NewToken(t.Context(), pki.RoleNode, time.Minute, command.Author{})
	if err != nil {
		t.Fatal(err)
	}
	expect := func(name, text string, want bool) {
		t.Helper()
		if got := w.srv.ValidToken(text); got != want {
			t.Errorf("%s: valid = %v, want %v", name, got, want)
		}
	}
	wrongSecret, wrongRole := token, token
	wrongSecret.Secret[0]++
	wrongRole.Role = pki.RoleServer
	expect("new", token.Text(), true)
	expect("empty", "", false)
	expect("unknown", pki.NewToken(pki.RoleNode, token.CA).Text(), false)
	expect("wrong secret", wrongSecret.Text(), false)
	expect("wrong role", wrongRole.Text(), false)
	expect("checked before", token.Text(), true)
	// Move the server's clock past the token's lifetime of one minute.
	w.clock.set(2 * time.Minute)
	expect("expired", token.Text(), false)
}
