package main

import (
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/runtime/container/fake"
)

// Five digits are too few to count as an ID, six are ambiguous here, and twelve are unique. The fake runtime derives an
// image's ID from its name, and the two tags were chosen to collide. failed (troupe_test.go) checks the exit code and
// standard error.
func TestImageRemoveAcceptsAUniqueIDPrefix(t *testing.T) {
	t.Parallel()
	s := apiservertest.Start(t, nil)
	id := strings.TrimPrefix(s.Runtime.AddImage("web:550", fake.Behaviour{}).ID, "sha256:")
	s.Runtime.AddImage("web:2376", fake.Behaviour{}) // its ID has the same first six digits
	troupe(t, s.Socket, "", "image", "rm", id[:5]).failed(t, 1, "not found")
	troupe(t, s.Socket, "", "image", "rm", id[:6]).failed(t, 1, "2 images")
	troupe(t, s.Socket, "", "image", "rm", id[:12]).has(t, "removed "+id[:12])
	if out := troupe(t, s.Socket, "", "image", "ls").out; strings.Contains(out, id[:12]) || !strings.Contains(out, id[:6]) {
		t.Errorf("want only the other image:\n%s", out)
	}
}
