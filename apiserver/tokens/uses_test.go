package tokens

import (
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/kubernetes/pkg/apis/core"
	"k8s.io/kubernetes/pkg/serviceaccount"

	"github.com/troupe-sh/troupe/internal/must"
)

func TestATokenInUseIsAnnouncedNearItsExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		f := newFixture(t)
		issue := func(lifetime time.Duration, pod *core.Pod) string {
			public, private, err := serviceaccount.Claims(core.ServiceAccount{ObjectMeta: meta}, pod, nil, nil, nil, nil, int64(lifetime.Seconds()), 0, f.audiences, nil)
			must.Succeed(t, err)
			return must.Get(f.issuer.GenerateToken(t.Context(), public, private))(t)
		}
		announcedAfterUsing := func(tokens ...string) []Use {
			for _, token := range tokens {
				if !f.accepts(token) {
					t.Fatal("a token was rejected")
				}
			}
			return f.issuer.Expiring(time.Now())
		}
		first, second := issue(365*day, nil), issue(366*day, nil)
		ofPod := issue(365*day, &core.Pod{ObjectMeta: meta})

		time.Sleep(334 * day)
		if got := announcedAfterUsing(first); len(got) != 0 {
			t.Errorf("31 days ahead: got %v, want none", got)
		}
		time.Sleep(6 * day)
		if got := announcedAfterUsing(ofPod, issue(time.Hour, nil), f.legacyToken()); len(got) != 0 {
			t.Errorf("renewed, short-lived and permanent tokens: got %v, want none", got)
		}
		if got := announcedAfterUsing(second, first, second); len(got) != 1 || time.Until(got[0].Expires) != 25*day {
			t.Errorf("got %v, want the token that expires in 25 days", got)
		}
		time.Sleep(useMemory + time.Second)
		if got := announcedAfterUsing(issue(365*day, nil)); len(got) != 0 {
			t.Errorf("after the replacement: got %v, want none", got)
		}
	})
}
