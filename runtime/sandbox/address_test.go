package sandbox

import (
	"fmt"
	"net/netip"
	"testing"
	"time"
)

// Allocation depends on the release times, which must survive an agent restart. For reuseDelay (a minute), a released
// address is used only if no other is free.
func TestAddressReuseDelaySurvivesRestarts(t *testing.T) {
	dir, cidr := t.TempDir(), netip.MustParsePrefix("10.1.0.0/29") // five for pods
	// open simulates an agent that starts after some time.
	open := func(after time.Duration) *addresses {
		t.Helper()
		a, err := openAddresses(dir)
		if err != nil {
			t.Fatal(err)
		}
		a.now = func() time.Time { return time.Now().Add(after) }
		return a
	}
	allocate := func(a *addresses, id string) string {
		t.Helper()
		addr, err := a.allocatePodIP(id, cidr)
		if err != nil {
			t.Fatalf("allocate an IP for %s: %v", id, err)
		}
		return addr.String()
	}
	// p0 to p3 get .2 to .5.
	a := open(0)
	for i := range 4 {
		allocate(a, fmt.Sprint("p", i))
	}
	for _, id := range []string{"p1", "p0", "p2"} {
		if err := a.release(id); err != nil {
			t.Fatal(err)
		}
	}
	a = open(0)
	if got := allocate(a, "new"); got != "10.1.0.6" {
		t.Errorf("after a restart: got %s, want the never used 10.1.0.6", got)
	}
	if got := allocate(a, "next"); got != "10.1.0.3" {
		t.Errorf("within the reuse delay: got %s, want 10.1.0.3, which was released first", got)
	}
	a = open(reuseDelay)
	if got := allocate(a, "later"); got != "10.1.0.2" {
		t.Errorf("after the reuse delay: got %s, want 10.1.0.2", got)
	}
	if got := allocate(a, "p3"); got != "10.1.0.5" {
		t.Errorf("p3 has %s now; want 10.1.0.5 as before", got)
	}
	allocate(a, "last")
	if _, err := a.allocatePodIP("too many", cidr); err == nil {
		t.Error("a sixth pod has one of five addresses")
	}
}
