package feed_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/internal/must"
)

// slowConn receives 100 kB a second.
type slowConn struct{ net.Conn }

func (c slowConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	time.Sleep(time.Duration(n) * 10 * time.Microsecond)
	return n, err
}

// The ConfigMap takes nine seconds to arrive, which is more than twice the default of Silence.
func TestALargeObjectArrivesOverASlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(t)
		h.set(node("n1", "10.0.0.0/24"), configMap("large", strings.Repeat("x", 900_000)), podWithSources("web", "n1", 1, "map:large"))
		s := h.serve("s1", time.Second)
		c, log := config(t, "n1", t.TempDir(), s)
		c.Silence = 0
		c.DialWrapped = func(_ string, wrap func(net.Conn) net.Conn) (*grpc.ClientConn, error) {
			return s.dial("n1", grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
				conn, err := s.listen.DialContext(ctx)
				return wrap(slowConn{conn}), err
			}))
		}
		remote, err := feed.Open(c)
		must.Succeed(t, err)
		defer remote.Close()
		(&worker{remote, t, log}).awaitSync(h, "n1")
		if got := len(remote.Hub().List("configmaps", "")); got != 1 {
			t.Fatalf("the node has %d ConfigMaps, want 1", got)
		}

		s.leader.Store(new(""))
		must.Eventually(t, 6*time.Second, "the node still leaves a server that has no leader", func() bool {
			return strings.Contains(log.String(), "the feed is interrupted")
		})
	})
}
