package ctrd

import (
	"fmt"
	"testing"

	"github.com/troupe-sh/troupe/runtime/container"
)

// A user that the pod names gets its groups as in Docker, and runAsNonRoot rejects every name that means root. want is
// "UID GID [GROUPS]". The name overrides the image's USER, "5". An empty user is root, 4294967296 wraps around to 0,
// and -1 would leave the user unchanged.
func TestNamedUserWithRunAsNonRoot(t *testing.T) {
	passwd := []byte("app:x:1000:1001:::\ntoor:x:0:0:::\nwraps:x:4294967296:1:::\nminus:x:-1:1:::\n")
	group := []byte("extra:x:2002:app\nother:x:3003:\n")
	for name, want := range map[string]string{
		"app": "1000 1001 [1001 2002]", "app:other": "1000 3003 [3003]", "7:other": "7 3003 [3003]",
		"app:unknown": "", "unknown": "", "toor": "", "0:other": "", ":other": "", "wraps": "", "4294967296": "", "minus": "",
	} {
		got := ""
		if u, err := resolveUser(container.Security{User: name, RunAsNonRoot: true}, "5", passwd, group); err == nil {
			got = fmt.Sprint(u.UID, u.GID, u.AdditionalGids)
		}
		if got != want {
			t.Errorf("user %q has the IDs %q, want %q (empty: rejected)", name, got, want)
		}
	}
}
