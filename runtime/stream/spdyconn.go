package stream

import (
	"context"
	"errors"
	"net/http"

	"github.com/moby/spdystream"
	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"
)

var errNoMoreStreams = errors.New("the session accepts no more streams")

// spdyConn is a SPDY connection on which the client creates the streams.
//
// spdystream keeps a whole connection in memory while any of its workers waits: for a new stream to be accepted, for
// a stream's data to be read, or for a reply that could not be sent. cri-streaming's servers leave such workers behind.
// Here each stream is either rejected, or has its reply and is reset by Close.
type spdyConn struct {
	httpstream.Connection
	protocol string
	offers   chan offer

	accepting     context.Context
	stopAccepting context.CancelFunc // rejects all further streams
}

// offer is a new stream.
type offer struct {
	stream     httpstream.Stream
	replied    <-chan error
	registered <-chan struct{} // closed after a successful reply, once Close would reset the stream
}

// upgradeSPDY returns a connection that accepts the streams that pass check, until ctx ends. The caller must close it.
// The result is nil if the upgrade fails; the response is then already sent.
func upgradeSPDY(ctx context.Context, w http.ResponseWriter, r *http.Request, protocols []string, check func(http.Header) error) *spdyConn {
	protocol, err := httpstream.Handshake(r, w, protocols)
	if err != nil {
		return nil
	}
	c := &spdyConn{protocol: protocol, offers: make(chan offer)}
	c.accepting, c.stopAccepting = context.WithCancel(ctx)
	c.Connection = spdy.NewResponseUpgrader().UpgradeResponse(w, r, func(s httpstream.Stream, registered <-chan struct{}) error {
		if err := check(s.Headers()); err != nil {
			return err
		}
		replied := make(chan error, 1)
		select {
		case c.offers <- offer{s, replied, registered}:
		case <-c.accepting.Done():
			return errNoMoreStreams
		}
		err := s.(*spdystream.Stream).SendReply(http.Header{}, false) // the upgrader would ignore a failure
		replied <- err
		return err
	})
	if c.Connection == nil {
		c.stopAccepting()
		return nil
	}
	c.SetIdleTimeout(idleTimeout)
	return c
}

// accept returns the next stream, or an error if none can follow.
func (c *spdyConn) accept() (httpstream.Stream, error) {
	select {
	case o := <-c.offers:
		if err := <-o.replied; err != nil {
			return nil, err
		}
		<-o.registered
		return o.stream, nil
	case <-c.accepting.Done():
	case <-c.CloseChan():
	}
	return nil, errNoMoreStreams
}

// Close resets the accepted streams, except those passed to RemoveStreams, and closes the connection.
func (c *spdyConn) Close() error {
	c.stopAccepting()
	return c.Connection.Close()
}
