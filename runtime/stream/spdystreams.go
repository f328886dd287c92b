package stream

import (
	"context"
	"io"
	"math"
	"sync"

	"github.com/moby/spdystream/spdy"
	"k8s.io/cri-streaming/pkg/streaming/portforward"
	"k8s.io/streaming/pkg/httpstream"
)

// spdyStreams records what each stream of a session counts, so that a finished stream leaves nothing behind.
type spdyStreams struct {
	memory *account

	mu     sync.Mutex
	open   map[spdy.StreamId]bool  // streams on which the client can still send
	unread map[spdy.StreamId]int64 // bytes
}

func newSPDYStreams(memory *account) *spdyStreams {
	return &spdyStreams{memory: memory, open: map[spdy.StreamId]bool{}, unread: map[spdy.StreamId]int64{}}
}

func (s *spdyStreams) add(id spdy.StreamId) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open[id] = true
}

func (s *spdyStreams) close(id spdy.StreamId) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open[id] {
		delete(s.open, id)
		s.memory.free(streamBytes)
	}
}

// receive records n unread bytes if the stream is open, and reports whether it is.
func (s *spdyStreams) receive(id spdy.StreamId, n int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open[id] && n > 0 {
		s.unread[id] += n
	}
	return s.open[id]
}

// free frees up to n of a stream's unread bytes.
func (s *spdyStreams) free(id spdy.StreamId, n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n = min(n, s.unread[id])
	s.memory.free(n)
	s.unread[id] -= n
	if s.unread[id] == 0 {
		delete(s.unread, id)
	}
}

// input wraps an accepted SPDY stream.
func (s *spdyStreams) input(stream io.Reader) countedInput {
	return countedInput{stream, spdy.StreamId(stream.(httpstream.Stream).Identifier()), s}
}

// countedInput frees what is read from a SPDY stream.
type countedInput struct {
	stream  io.Reader
	id      spdy.StreamId
	streams *spdyStreams
}

// Read implements [io.Reader].
func (c countedInput) Read(b []byte) (int, error) {
	n, err := c.stream.Read(b)
	c.streams.free(c.id, int64(n))
	return n, err
}

// countedForwarder frees a pair of SPDY streams and its data.
type countedForwarder struct {
	inner   portforward.PortForwarder
	streams *spdyStreams
}

// PortForward implements [portforward.PortForwarder].
func (c countedForwarder) PortForward(ctx context.Context, name, uid string, port int32, client io.ReadWriteCloser) error {
	defer c.streams.memory.free(2 * streamBytes)
	in := c.streams.input(client)
	err := c.inner.PortForward(ctx, name, uid, port, struct {
		io.Reader
		io.WriteCloser
	}{in, client})
	if err != nil { // the caller resets the stream, which drops its data, and the client will not close it
		c.streams.close(in.id)
		c.streams.free(in.id, math.MaxInt64)
	}
	return err
}
