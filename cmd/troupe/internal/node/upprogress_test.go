//go:build linux

package node

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/api/catalog"
)

// A short wait prints nothing, and a long wait prints one line for each reason.
func TestProgressShowsLongWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		var p upProgress
		stop := p.start(&out)
		p.waitFor("the checks")
		time.Sleep(progressInterval / 2)
		for _, reason := range []string{"", catalog.ServerCatchingUp + ": 10%", "no leader"} {
			p.waitFor(describeNodeWait("n1", reason))
			time.Sleep(3 * progressInterval)
		}
		stop()
		if want := "waiting for node n1 to become Ready\nwaiting for node n1 to become Ready: no leader\n"; out.String() != want {
			t.Errorf("got %q, want %q", out.String(), want)
		}
	})
}
