package sandbox

import (
	"fmt"
	"net/netip"
	"testing"
	"time"
)

// Allocation depends on the release times, which must survive an agent restart.
func TestAddressReuseDelaySurvivesRestarts(t *testing.T) {
	dir, cidr := t.TempDir(), netip.MustParsePrefix("10.1.0.0/29") // five for pods
	open := func(after time.Duration) *addresses {
		t.Helper()
		a, err := openAddresses(dir)
		if err != nil {
			t.Fatal(err)
		}
		a.now = func() time.Time { return time.Now().Add(after) }
		return a
	}
	get := func(a *addresses, id string) string {
		t.Helper()
		addr, err := a.allocatePodIP(id, cidr)
		if err != nil {
			t.Fatalf("allocate an IP for %s: %v", id, err)
		}
		return addr.String()
	}
	a := open(0)
	for i := range 4 {
		get(a, fmt.Sprint("p", i))
	}
	for _, id := range []string{"p1", "p0", "p2"} {
		if err := a.release(id); err != nil {
			t.Fatal(err)
		}
	}
	a = open(0)
	if got := get(a, "new"); got != "10.1.0.6" {
		t.Errorf("the first pod after a restart has %s, not the address that nobody had", got)
	}
	if got := get(a, "next"); got != "10.1.0.3" {
		t.Errorf("while all others rest a pod has %s, not the one that rests for longest", got)
	}
	a = open(reuseDelay)
	if got := get(a, "later"); got != "10.1.0.2" {
		t.Errorf("when none rests any more a pod has %s", got)
	}
	if got := get(a, "p3"); got != "10.1.0.5" {
		t.Errorf("p3 has %s now", got)
	}
	get(a, "last")
	if _, err := a.allocatePodIP("too many", cidr); err == nil {
		t.Error("a sixth pod has one of five addresses")
	}
}
