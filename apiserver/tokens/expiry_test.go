package tokens

import (
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestAnExpiredTokensErrorNamesTheCommand(t *testing.T) {
	f := newFixture(t)
	r := &http.Request{Header: http.Header{"Authorization": {"Bearer " + f.token(-time.Hour)}}}
	if _, _, err := f.auth.AuthenticateRequest(r); err == nil || !strings.Contains(err.Error(), "troupe create token") {
		t.Errorf("got %v, want the command for a new token", err)
	}
}
