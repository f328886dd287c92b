package floating_test

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/api/floating"
)

// A pool of load balancer addresses prints as sorted, merged ranges. An IPv4 CIDR of more than two addresses omits
// .0 and .255, and an IPv6 CIDR the first address of a /64. An explicit range keeps them. Ranges in different /64s
// are not merged.
func TestParsePool(t *testing.T) {
	for text, want := range map[string]string{
		"10.0.0.200-10.0.0.209": "10.0.0.200-10.0.0.209",
		"10.0.0.7":              "10.0.0.7",
		"10.0.0.208/28":         "10.0.0.208-10.0.0.223",
		"10.0.0.0/23":           "10.0.0.1-10.0.0.254,10.0.1.1-10.0.1.254",
		"10.0.0.0/31":           "10.0.0.0-10.0.0.1",
		"10.0.0.9, 10.0.0.1 - 10.0.0.5,10.0.0.4/30":  "10.0.0.1-10.0.0.7,10.0.0.9",
		"192.168.1.254-192.168.2.1,192.168.1.253/32": "192.168.1.253-192.168.2.1",
		"10.0.0.0-10.0.3.255":                        "10.0.0.0-10.0.3.255",
		"fd00::9-fd00::f,10.0.0.7,FD00:0::1-fd00::a": "10.0.0.7,fd00::1-fd00::f",
		"2001:db8::/64,2001:db8::5":                  "2001:db8::1-2001:db8::ffff:ffff:ffff:ffff",
		"fd00::100/120":                              "fd00::100-fd00::1ff",
		"fd00::ffff:ffff:ffff:ffff,fd00:0:0:1::":     "fd00::ffff:ffff:ffff:ffff,fd00:0:0:1::",
		"none":                                       "none",
	} {
		pool, err := floating.ParsePool(text)
		if err != nil || pool.String() != want {
			t.Errorf("%q: got %s, %v; want %s", text, pool, err, want)
		}
		if again, err := floating.ParsePool(want); err != nil || again.String() != want {
			t.Errorf("the canonical form %q: got %s, %v", want, again, err)
		}
	}
}

// A pool holds at most 1024 IPv4 addresses, and 10.0.0.0-10.0.4.0 has 1025.
func TestParsePoolRejects(t *testing.T) {
	for text, want := range map[string]string{
		"":                    "is not an address",
		"10.0.0.1,":           "is not an address",
		"10.0.0.200-209":      "is not an address",
		"10.0.0.0/33":         "is not an address",
		"none,10.0.0.1":       "is not an address",
		"10.0.0.9-10.0.0.1":   "ends before it starts",
		"10.0.0.1-fd00::9":    "mixes IPv4 and IPv6",
		"fd00::/48":           "not within one /64",
		"fe80::1-fe80::9":     "cannot connect",
		"ff02::1":             "cannot connect",
		"::/0":                "cannot connect",
		"fd00::1%eth0":        "is not an address",
		"::ffff:10.0.0.1":     "is not an address",
		"10.0.0.200/28":       "use 10.0.0.192/28",
		"10.0.0.0/8":          "larger than 1024",
		"10.0.0.0-10.0.4.0":   "larger than 1024",
		"127.0.0.1":           "cannot connect",
		"169.254.0.1":         "cannot connect",
		"224.0.0.0/30":        "cannot connect",
		"255.255.255.255":     "cannot connect",
		"0.0.0.0-9.255.255.0": "cannot connect",
	} {
		if _, err := floating.ParsePool(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want an error with %q", text, err, want)
		}
	}
}

// Automatic allocation considers the three IPv4 addresses, and only MaxPoolSize (1024) addresses of the /64.
func TestALargeIPv6PoolHasABoundedCost(t *testing.T) {
	pool, err := floating.ParsePool("10.0.0.1-10.0.0.3,fd00::/64")
	if err != nil {
		t.Fatal(err)
	}
	if n := len(slices.Collect(pool.All())); n != 3+floating.MaxPoolSize || !pool.Contains(netip.MustParseAddr("fd00::1:2:3:4")) {
		t.Errorf("%s has %d addresses to allocate, or lacks a high one", pool, n)
	}
	for prefix, want := range map[string]bool{"fd00::/8": true, "fd00::5:0/112": true, "fd00:1::/56": false, "10.0.0.2/32": true, "10.0.0.0/8": true, "10.1.0.0/16": false} {
		if got := pool.Overlaps(netip.MustParsePrefix(prefix)); got != want {
			t.Errorf("overlaps %s: got %t", prefix, got)
		}
	}
	if pool.Overlaps(netip.Prefix{}) {
		t.Error("the pool overlaps a missing range")
	}
}
