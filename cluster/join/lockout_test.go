package join

import (
	"errors"
	"net/netip"
	"testing"

	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestLockedOut(t *testing.T) {
	w := newWorld(t)
	store := w.joinWorker(t, "n1").Store
	expect := func(situation string, issuer *world, want bool) {
		t.Helper()
		token := pki.NewToken(pki.RoleNode, pki.Hash(issuer.store.CA())).WithServers(netip.MustParseAddrPort(issuer.address))
		if got := LockedOut(t.Context(), store, token); got != want {
			t.Errorf("%s: got %t, want %t", situation, got, want)
		}
	}
	expect("a member", w, false)
	w.deleteNode("n1")
	expect("a deleted node", w, true)
	expect("another cluster's token", newWorld(t), false)

	started := must.Get(w.store.Start(w.store.State()))(t)
	switched := must.Get(w.store.Switch(started))(t)
	finished := must.Get(w.store.Finish(switched, true))(t)
	if err := errors.Join(w.store.Adopt(switched), w.store.IssueOwn(w.store.Authority().CA, address), w.store.Adopt(finished)); err != nil {
		t.Fatal(err)
	}
	expect("a missed rotation", w, true)
}
