package shim

import (
	"context"
	"log"
	"net"
	"sync"
	"time"

	events "github.com/containerd/containerd/api/services/ttrpc/events/v1"
	"github.com/containerd/containerd/api/types"
	"github.com/containerd/ttrpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const (
	// sendTries is the number of attempts before an event is dropped. containerd is then down, and clients list
	// all containers when they reconnect.
	sendTries    = 5
	sendTimeout  = 10 * time.Second
	flushTimeout = time.Second
)

// publisher sends events to containerd in order, without blocking the caller.
type publisher struct {
	address   string
	namespace string

	mu   sync.Mutex
	last chan struct{} // closed when the newest event is sent or dropped

	client *ttrpc.Client // used by one event's goroutine at a time
}

func newPublisher(address, namespace string) *publisher {
	p := &publisher{address: address, namespace: namespace, last: make(chan struct{})}
	close(p.last)
	return p
}

func (p *publisher) send(topic string, event proto.Message) {
	value, err := proto.Marshal(event)
	if err != nil {
		log.Printf("dropped event %s: %v", topic, err)
		return
	}
	e := &types.Envelope{
		Timestamp: timestamppb.Now(), Namespace: p.namespace, Topic: topic,
		Event: &anypb.Any{TypeUrl: string(proto.MessageName(event)), Value: value},
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	// Each event's goroutine waits for that of the previous event, which keeps them in order.
	previousDone, done := p.last, make(chan struct{})
	p.last = done
	go func() {
		defer close(done)
		<-previousDone
		err := p.forward(e)
		for try := 1; err != nil && try < sendTries; try++ {
			if try > 1 { // the first retry is immediate, as the connection may be stale
				time.Sleep(time.Second)
			}
			err = p.forward(e)
		}
		if err != nil {
			log.Printf("dropped event %s: %v", topic, err)
		}
	}()
}

func (p *publisher) forward(e *types.Envelope) error {
	ctx, cancel := context.WithTimeout(context.Background(), sendTimeout)
	defer cancel()
	if p.client == nil {
		conn, err := new(net.Dialer).DialContext(ctx, "unix", p.address)
		if err != nil {
			return err
		}
		p.client = ttrpc.NewClient(conn)
	}
	_, err := events.NewTTRPCEventsClient(p.client).Forward(ctx, &events.ForwardRequest{Envelope: e})
	if err != nil {
		p.client.Close()
		p.client = nil
	}
	return err
}

// flush waits up to flushTimeout for unsent events.
func (p *publisher) flush() {
	p.mu.Lock()
	last := p.last
	p.mu.Unlock()
	select {
	case <-last:
	case <-time.After(flushTimeout):
	}
}
