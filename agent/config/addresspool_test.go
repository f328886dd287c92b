package config

import (
	"strings"
	"testing"
)

func TestAddressPoolMustBeUnused(t *testing.T) {
	for pool, want := range map[string]string{
		"10.244.0.5":          "overlaps the pod range",
		"10.95.255.250/31":    "",
		"10.96.0.0/28":        "overlaps the service range",
		"10.0.0.1-10.0.0.9":   "includes this node's address 10.0.0.2",
		"10.0.0.9-10.0.0.1":   "ends before it starts",
		"10.0.0.3-10.0.0.200": "",
		"none":                "",
	} {
		c := Default()
		c.AddressPool, c.Advertise = pool, "10.0.0.2"
		if err := c.Complete(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", pool, err, want)
		}
	}
}
