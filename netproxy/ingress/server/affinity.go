package server

import (
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"net/netip"
	"slices"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// This file implements sticky sessions: a cookie keeps a client's requests at one endpoint.

// affinityID is an endpoint's value of the affinity cookie. It is the same on all nodes, and for all ports of a pod.
func affinityID(addr netip.AddrPort, external bool) string {
	if !external { // a pod, so ignore the port
		addr = netip.AddrPortFrom(addr.Addr(), 0)
	}
	sum := sha256.Sum256([]byte(addr.String()))
	return hex.EncodeToString(sum[:8])
}

// affinity returns the IDs in the client's cookies. A client has several if nested paths use one name.
func (x *exchange) affinity(spec *table.Cookie) (ids []string) {
	const maxCookies = 8
	if spec == nil {
		return nil
	}
	for _, c := range x.r.CookiesNamed(spec.Name) {
		ids = append(ids, c.Value)
	}
	return ids[:min(len(ids), maxCookies)]
}

// setAffinity adds the cookie to a response, unless the client has it.
func (x *exchange) setAffinity(response http.Header, spec *table.Cookie, ids []string) {
	if spec == nil || slices.Contains(ids, x.endpoint.id) {
		return
	}
	response.Add("Set-Cookie", (&http.Cookie{
		Name: spec.Name, Value: x.endpoint.id, Path: spec.Path, Domain: spec.Domain, MaxAge: spec.MaxAge,
		SameSite: spec.SameSite, Secure: spec.Secure || x.client.secure, HttpOnly: spec.HTTPOnly,
	}).String())
}
