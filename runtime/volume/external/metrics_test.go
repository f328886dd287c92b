package external

import (
	"net"
	"net/rpc/jsonrpc"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
)

func TestAScrapeNeedsNoWorkingMounter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, unread := net.Pipe()
		defer unread.Close()
		for name, v := range map[string]*Volumes{"no mounter": {}, "a hung mounter": {mounter: jsonrpc.NewClient(conn)}} {
			registry := prometheus.NewRegistry()
			registry.MustRegister(v.Metrics())
			if families, err := registry.Gather(); err != nil || len(families) > 0 {
				t.Errorf("%s: got %v (%v), want no metrics and no error", name, families, err)
			}
		}
	})
}
