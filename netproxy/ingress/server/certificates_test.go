package server_test

import (
	"bytes"
	"encoding/pem"
	"testing"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// Certificates are parsed on first use, so that long chains do not slow down routing updates. Allocations stand in for
// the work done.
func TestAnUpdateParsesNoCertificates(t *testing.T) {
	p := startProxy(t)
	allocations := func(blocks int) float64 {
		c := &table.Certificate{Chain: bytes.Repeat(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("x")}), blocks)}
		return testing.AllocsPerRun(10, func() { p.apply(table.Update{Certificates: map[string]*table.Certificate{"c": c}}) })
	}
	// Parsing would allocate at least once for each of the 1,000 blocks.
	if few, many := allocations(1), allocations(1000); many > few+500 {
		t.Errorf("an update makes %.0f allocations for a short chain, and %.0f for a long one", few, many)
	}
	// The host has no rules, so a 404 shows that the TLS handshake has succeeded.
	p.apply(table.Update{Hosts: []table.Host{{Name: "a", Certificates: []string{"c"}}}})
	expectText(t, p.get("https://a/"), "404") // the default certificate replaces the invalid one
}
