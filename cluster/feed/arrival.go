package feed

import (
	"net"
	"sync/atomic"

	"google.golang.org/grpc"
)

// largePartBytes is more than the bookmarks and the handshake of a server that sends no objects.
const largePartBytes = 16 << 10

// arrivalMeter notices that a large part is arriving, which can take longer than [RemoteConfig.Silence] on a slow link.
type arrivalMeter struct {
	pending    atomic.Int64 // bytes since the last complete part
	onProgress func()
}

// meteredConn reports its reads to an arrivalMeter.
type meteredConn struct {
	net.Conn
	meter *arrivalMeter
}

// Read implements [net.Conn].
func (c meteredConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 && c.meter.pending.Add(int64(n)) > largePartBytes {
		c.meter.onProgress()
	}
	return n, err
}

func (r *Remote) dial(address string, meter *arrivalMeter) (*grpc.ClientConn, error) {
	if r.config.DialWrapped == nil {
		return r.config.Dial(address)
	}
	return r.config.DialWrapped(address, func(c net.Conn) net.Conn { return meteredConn{c, meter} })
}
