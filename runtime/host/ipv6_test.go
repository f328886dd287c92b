package host

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api"
)

// The node's IPv6 address is a stable, global one on the interface of its IPv4 address, here index 2. last is the
// previous choice, which is kept while it is usable.
func TestSelectIPv6(t *testing.T) {
	addrOnLink := func(link int, text string, flags int) netlink.Addr {
		a, err := netlink.ParseAddr(text)
		if err != nil {
			t.Fatal(err)
		}
		a.LinkIndex, a.Flags = link, flags
		return *a
	}
	unusable := []netlink.Addr{
		addrOnLink(2, "192.0.2.1/24", unix.IFA_F_PERMANENT),
		addrOnLink(2, "fe80::1/64", unix.IFA_F_PERMANENT),
		addrOnLink(2, "2001:db8::1/64", unix.IFA_F_TEMPORARY),
		addrOnLink(2, "2001:db8::2/64", unix.IFA_F_TENTATIVE),
		addrOnLink(2, "2001:db8::3/128", unix.IFA_F_PERMANENT|unix.IFA_F_DEPRECATED), // a floating address
		addrOnLink(3, "2001:db8::4/64", unix.IFA_F_PERMANENT),
	}
	public, local, static := addrOnLink(2, "2001:db8::9/64", 0), addrOnLink(2, "fd00::9/64", 0), addrOnLink(2, "fd00::a/64", unix.IFA_F_PERMANENT)
	for name, c := range map[string]struct {
		addrs      []netlink.Addr
		last, want string
	}{
		"none":                       {},
		"public before unique local": {addrs: []netlink.Addr{local, public}, want: "2001:db8::9"},
		"static before dynamic":      {addrs: []netlink.Addr{public, static}, want: "fd00::a"},
		"the last one stays":         {addrs: []netlink.Addr{public, static, local}, last: "fd00::9", want: "fd00::9"},
		"the last one is deprecated": {addrs: []netlink.Addr{local}, last: "2001:db8::3", want: "fd00::9"},
	} {
		last, _ := netip.ParseAddr(c.last)
		want, _ := netip.ParseAddr(c.want)
		if got := selectIPv6(slices.Concat(unusable, c.addrs), netip.MustParseAddr("192.0.2.1"), last); got != want {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

// The ports of host processes are reserved, so that no Service takes them over. [::] covers both families. Loopback,
// link-local and pod addresses need no reservation.
func TestADualStackNodeReservesIPv6Listeners(t *testing.T) {
	// An IPv6 pod range makes the node dual-stack.
	r := Reservations{Ranges: api.Ranges{Pods6: netip.MustParsePrefix("fd77:1::/56")}}
	got := r.claimableEndpoints(endpoints("[::]:22", "0.0.0.0:23", "[::1]:25", "[fd77:1::1]:80", "[fe80::1]:80", "[2001:db8::1]:81"))
	if want := endpoints("0.0.0.0:22", "[::]:22", "0.0.0.0:23", "[2001:db8::1]:81"); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
