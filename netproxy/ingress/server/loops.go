package server

import (
	"net/http"
	"slices"
	"strings"
)

// loopHeader (RFC 8586) lists the proxies that a request has passed. This cluster's proxies add snapshot.loopID.
//
// An EndpointSlice can name a node's address, or a Service's that leads there. The request would
// then reach a proxy again from a node's address, which source ranges often allow, or circle forever.
// Addresses alone do not reveal that, because the kernel translates them.
const loopHeader = "Cdn-Loop"

// looped reports whether a proxy of this cluster has sent a request with these headers.
func (s *snapshot) looped(h http.Header) bool {
	return s.loopID != "" && slices.ContainsFunc(h[loopHeader], func(value string) bool { return strings.Contains(value, s.loopID) })
}

// markLoop adds the cluster's ID to h. It runs after the rule's header modifiers, so that a rule cannot remove the mark.
func (s *snapshot) markLoop(h http.Header) {
	if s.loopID != "" && !s.looped(h) {
		h[loopHeader] = append(h[loopHeader], s.loopID)
	}
}

// authHeader marks a request to an external authentication server, whose name may lead back to a
// proxy of this cluster. That proxy serves the request, but without the privileges of its source.
const authHeader = "X-Troupe-Auth-Request"

// authNamespacesHeader accompanies authHeader. It lists the namespaces whose rules may respond.
const authNamespacesHeader = "X-Troupe-Auth-Namespaces"

func (s *snapshot) markAuthRequest(h http.Header, namespaces []string) {
	h.Set(authHeader, s.loopID)
	h.Set(authNamespacesHeader, strings.Join(namespaces, " "))
}

func (s *snapshot) isAuthRequest(h http.Header) bool { return slices.Contains(h[authHeader], s.loopID) }
