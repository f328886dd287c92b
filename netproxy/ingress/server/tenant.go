package server

import (
	"net/http"
	"sync"
)

const maxCompressors = 32

// tenant bounds the resources that the filters of one namespace use while they serve requests.
type tenant struct {
	hashSlots       chan struct{} // a semaphore, so that password checks occupy at most one core
	compressorSlots chan struct{} // a semaphore for gzip writers
	buckets         bucketSet     // the token buckets of rate limits

	externalOnce sync.Once
	external     map[bool]*http.Transport // by whether it skips the verification of certificates
}

// externalTransport returns the tenant's own pool of connections to external authentication servers.
func (t *tenant) externalTransport(s *Server, skipVerify bool) *http.Transport {
	t.externalOnce.Do(func() {
		t.external = map[bool]*http.Transport{false: s.externalTransport(false), true: s.externalTransport(true)}
	})
	return t.external[skipVerify]
}

// tenantsOf returns a tenant for each namespace that has a chain of filters. It reuses the tenants in previous.
func tenantsOf(chains map[string]*chain, previous map[string]*tenant) map[string]*tenant {
	tenants := map[string]*tenant{}
	for _, c := range chains {
		if t := previous[c.namespace]; t != nil {
			tenants[c.namespace] = t
		} else if tenants[c.namespace] == nil {
			tenants[c.namespace] = &tenant{hashSlots: make(chan struct{}, 1), compressorSlots: make(chan struct{}, maxCompressors)}
		}
	}
	return tenants
}
