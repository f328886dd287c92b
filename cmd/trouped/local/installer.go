package local

import (
	"net/http"
	"os"
	"path/filepath"

	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/cluster/installer"
	"github.com/troupe-sh/troupe/internal/build"
)

// offerPrograms lets new hosts download this node's programs, if the node is a server. It adds
// the offer to the API, and returns the function that adds the downloads to the TLS handler.
func (p *process) offerPrograms(api *apiserver.Config) (withDownloads func(http.Handler) http.Handler) {
	unchanged := func(h http.Handler) http.Handler { return h }
	c := p.cluster
	if c == nil || !c.server() {
		return unchanged
	}
	self, err := os.Executable()
	if err != nil {
		p.log.Warn("cannot offer the programs to new hosts", "error", err)
		return unchanged
	}
	s := installer.New(installer.Config{
		Dir: filepath.Dir(self), Version: build.Version(), Log: p.log,
		Certificate: c.store.Certificate, Address: p.settings.withPort(c.address),
		ValidToken: func(token string) bool { return c.service.ValidToken(token) }, // c.service is set later
	})
	if api.Also == nil {
		api.Also = map[string]http.Handler{}
	}
	api.Also["GET "+installer.OfferPath] = http.HandlerFunc(s.ServeOffer)
	return s.Before
}
