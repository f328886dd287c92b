package host

import (
	"net/netip"
	"path/filepath"
	"slices"
	"testing"
)

// New takes the data directory and the node's configured address. With the zero address, it detects one.
func TestFactsOfThisHost(t *testing.T) {
	want := netip.MustParseAddr("192.0.2.7")
	h := New(t.TempDir(), want)
	if a := h.Addrs(); len(a) > 0 {
		t.Errorf("addresses %v before the first call of Facts, want none", a)
	}
	f, err := h.Facts(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if a := h.Addrs(); !slices.Equal(a, []netip.Addr{want}) {
		t.Errorf("addresses %v, want %v", a, want)
	}
	if f.Addr != want {
		t.Errorf("address %v, want the operator's %v", f.Addr, want)
	}
	if f.OS != "linux" || f.Arch == "" || f.Kernel == "" || f.OSImage == "" || f.BootID == "" {
		t.Errorf("incomplete system information: %+v", f)
	}
	if f.CPUs < 1 || f.MemoryFree <= 0 || f.MemoryFree > f.Memory || f.StorageFree > f.Storage || f.PIDs < 1 || f.PIDs > f.PIDsMax {
		t.Errorf("implausible resources: %+v", f)
	}
	if f, err = New(t.TempDir(), netip.Addr{}).Facts(t.Context()); err != nil {
		t.Fatal(err)
	}
	if f.Addr.IsLoopback() {
		t.Errorf("address %v, want no loopback address", f.Addr)
	}
	if _, err := New(filepath.Join(t.TempDir(), "missing"), want).Facts(t.Context()); err == nil {
		t.Error("want an error for a missing data directory")
	}
}

// A configured address that is on no interface implies NAT. Only then does Behind return the host's private address.
func TestBehindNAT(t *testing.T) {
	f, err := New(t.TempDir(), netip.Addr{}).Facts(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for configured, want := range map[netip.Addr]netip.Addr{
		netip.MustParseAddr("203.0.113.7"): f.Addr, // not on any interface
		netip.MustParseAddr("127.0.0.1"):   {},
		{}:                                 {},
	} {
		if got, err := New(t.TempDir(), configured).Behind(); got != want || err != nil {
			t.Errorf("configured as %v: Behind = %v, want %v; error %v", configured, got, want, err)
		}
	}
}

// The threshold is Kubernetes' 10% of the file system, but at most 10 GiB.
func TestStorageEvictionThreshold(t *testing.T) {
	const gib = 1 << 30
	for size, want := range map[int64]int64{0: 0, 50 * gib: 5 * gib, 150 * gib: 10 * gib, 4000 * gib: 10 * gib} {
		if got := StorageLeast(size); got/gib != want/gib && got/gib != want/gib-1 { // the percentage is rounded down
			t.Errorf("wrong threshold for %d GiB: %d GiB", size/gib, got/gib)
		}
	}
}
