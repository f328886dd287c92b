package mesh

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
)

// Endpoint is a place to which WireGuard packets for a node can be sent. It has a Name or an Addr.
type Endpoint struct {
	Name string
	Addr netip.Addr
	Port uint16
}

// ParseEndpoint reads an IP address or a DNS name with an optional port.
func ParseEndpoint(text string, defaultPort uint16) (Endpoint, error) {
	e := Endpoint{Port: defaultPort}
	unbracketed := strings.TrimSuffix(strings.TrimPrefix(text, "["), "]")
	if at, err := netip.ParseAddrPort(text); err == nil {
		e.Addr, e.Port = at.Addr(), at.Port()
	} else if addr, err := netip.ParseAddr(unbracketed); err == nil {
		e.Addr = addr
	} else {
		name, port, hasPort := strings.Cut(strings.ToLower(text), ":")
		number, err := strconv.ParseUint(port, 10, 16)
		if hasPort {
			e.Port = uint16(number)
		}
		e.Name = strings.TrimSuffix(name, ".")
		badPort := hasPort && err != nil
		numericName := strings.Trim(e.Name, "0123456789.") == ""
		if badPort || len(validation.IsDNS1123Subdomain(e.Name)) > 0 || numericName {
			e.Port = 0 // rejected below
		}
	}
	e.Addr = e.Addr.Unmap()
	switch {
	case e.Port == 0:
		return Endpoint{}, fmt.Errorf("%q is not an endpoint such as 203.0.113.1, [2001:db8::1]:51820 or home.example.org:51820", text)
	case e.Name == "" && (!e.Addr.IsGlobalUnicast() || e.Addr.Zone() != ""):
		return Endpoint{}, fmt.Errorf("%s: other nodes cannot reach this address", text)
	}
	return e, nil
}

// sharedAddressSpace (RFC 6598) is used by carriers' NATs and by VPNs.
var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10")

// IsPublic reports whether addr can be an address on the internet.
func IsPublic(addr netip.Addr) bool {
	return addr.IsGlobalUnicast() && !addr.IsPrivate() && !sharedAddressSpace.Contains(addr)
}
