//go:build integration

package install_test

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

var installCommand = regexp.MustCompile(`(?m)^  (curl .*) \| sh$`)

// TestTokenAuthorizesTheDownload runs the download of the command that "troupe token create" prints. TestDistOnHosts
// runs the whole command. The command has the form "curl ... | sh". It gets an install script from the server, and that
// script contains the join token.
func TestTokenAuthorizesTheDownload(t *testing.T) {
	t.Parallel()
	c := lab.NewClusterWithoutConsul(t)
	c.Start(1, 0) // one server and no workers
	h := c.Hosts[0]
	out, help, code := h.TryTroupe("", "token", "create", "--role", "node")
	token, command := strings.TrimSpace(out), installCommand.FindStringSubmatch(help)
	if code != 0 || command == nil || strings.Contains(token, "\n") {
		t.Fatalf("exit code %d\nstdout: %s\nstderr: %s", code, out, help)
	}
	download := func(command string) string {
		ctx, cancel := context.WithTimeout(t.Context(), e2e.Timeout)
		defer cancel()
		out, _ := h.Command(ctx, "sh", "-c", command+" --noproxy '*'").CombinedOutput() // the output shows a failure
		return string(out)
	}
	for range 2 { // a download does not consume the token
		if script := download(command[1]); !strings.Contains(script, "token='"+token+"'") {
			t.Fatalf("with the token: %s", script)
		}
	}
	h.Troupe("delete", "secrets", "-n", "kube-system", "--field-selector", "type=troupe.sh/join-token")
	lab.Eventually(t, e2e.Timeout, "a deleted token is refused", func() error {
		if script := download(command[1]); !strings.Contains(script, "the join token is not valid") {
			return errors.New(script)
		}
		return nil
	})
}
