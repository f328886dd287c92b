package objects

import (
	"context"
	"encoding/binary"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/troupe-sh/troupe/messages"
)

// client is a fake gRPC watch client.
type client struct {
	grpc.BidiStreamingServer[messages.WatchObjects, messages.ObjectChanged]
	ctx      context.Context
	requests chan *messages.WatchObjects
	got      []string
}

func (c *client) Context() context.Context     { return c.ctx }
func (c *client) SendHeader(metadata.MD) error { return nil }
func (c *client) Send(m *messages.ObjectChanged) error {
	c.got = append(c.got, m.Type+" "+string(m.Object))
	return nil
}

func (c *client) Recv() (*messages.WatchObjects, error) {
	select {
	case m := <-c.requests:
		return m, nil
	case <-c.ctx.Done():
		return nil, c.ctx.Err()
	}
}

// restWatchHandler writes the frames of a watch, in pieces, until the request ends.
func restWatchHandler(events ...metav1.WatchEvent) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusOK)
		for _, e := range events {
			data, _ := e.Marshal()
			frame := append(binary.BigEndian.AppendUint32(nil, uint32(len(data))), data...)
			for len(frame) > 0 {
				n := min(3, len(frame))
				_, _ = w.Write(frame[:n])
				frame = frame[n:]
			}
		}
		<-r.Context().Done()
	})
}

func added(name string) metav1.WatchEvent {
	return metav1.WatchEvent{Type: "ADDED", Object: runtime.RawExtension{Raw: []byte(name)}}
}

func watchPods(c *client, h http.Handler) chan error {
	ended := make(chan error, 1)
	go func() { ended <- New(h, nil).WatchObjects(c) }()
	return ended
}

// openingRequest starts a watch of pods, and allows the server to send that many events.
func openingRequest(more uint32) *messages.WatchObjects {
	return &messages.WatchObjects{Place: &messages.ObjectPlace{Version: "v1", Kind: "Pod"}, More: more}
}

// The server sends only as many events as the client has allowed with More. It ends the watch when an event has waited
// for slowClientTimeout.
func TestAWatchFollowsFlowControlAndClosesForASlowClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		c := &client{ctx: ctx, requests: make(chan *messages.WatchObjects)}
		ended := watchPods(c, restWatchHandler(added("a"), added("b"), added("c"), added("d"), added("e")))
		expect := func(n int) {
			t.Helper()
			synctest.Wait()
			if len(c.got) != n {
				t.Fatalf("sent %q, want %d", c.got, n)
			}
		}
		c.requests <- openingRequest(2)
		expect(2)
		time.Sleep(slowClientTimeout - time.Second)
		c.requests <- &messages.WatchObjects{More: 1}
		expect(3)
		time.Sleep(slowClientTimeout - time.Second)
		c.requests <- &messages.WatchObjects{More: 1}
		expect(4)
		time.Sleep(slowClientTimeout - time.Second)
		expect(4)
		time.Sleep(2 * time.Second)
		err := <-ended
		if s := status.Convert(err); s.Code() != codes.ResourceExhausted || len(s.Details()) != 1 {
			t.Fatalf("the watch ended with %v, want ResourceExhausted with a Status", err)
		}
		st := metav1.Status{}
		if _, _, err := statusCodec.Decode(status.Convert(err).Details()[0].(*messages.RequestRefused).Status, nil, &st); err != nil || st.Reason != slowClient {
			t.Errorf("got the Status %v, %v; want the reason for a slow client", st, err)
		}
		cancel()
	})
}

func TestAnErrorEndsAWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		c := &client{ctx: ctx, requests: make(chan *messages.WatchObjects, 1)}
		c.requests <- openingRequest(10)
		gone, err := (&runtime.Unknown{Raw: []byte("no status")}).Marshal()
		if err != nil {
			t.Fatal(err)
		}
		ended := watchPods(c, restWatchHandler(added("a"), metav1.WatchEvent{Type: "ERROR", Object: runtime.RawExtension{Raw: gone}}, added("b")))
		if err := <-ended; err == nil || len(c.got) != 1 {
			t.Errorf("sent %q, then %v; want one event and an error", c.got, err)
		}
		cancel()
	})
}

// For REST a path without a name is the collection's.
func TestAnEmptyNameDoesNotSelectTheCollection(t *testing.T) {
	s := New(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("unexpected REST request %s %s", r.Method, r.URL)
	}), nil)
	place := &messages.ObjectPlace{Version: "v1", Kind: "Pod", Namespace: "default"}
	for verb, call := range map[string]func() (*messages.Object, error){
		"get": func() (*messages.Object, error) { return s.GetObject(t.Context(), &messages.GetObject{Place: place}) },
		"update": func() (*messages.Object, error) {
			return s.UpdateObject(t.Context(), &messages.UpdateObject{Place: place})
		},
		"patch": func() (*messages.Object, error) {
			return s.PatchObject(t.Context(), &messages.PatchObject{Place: place})
		},
		"delete": func() (*messages.Object, error) {
			return s.DeleteObject(t.Context(), &messages.DeleteObject{Place: place})
		},
	} {
		if _, err := call(); status.Code(err) != codes.InvalidArgument || status.Convert(err).Message() != "the Pod has no name" {
			t.Errorf("%s: %v, want InvalidArgument", verb, err)
		}
	}
}

// The allowance is the number of events that the client has requested with More. These amounts would overflow a uint32.
func TestTheAllowanceIsCapped(t *testing.T) {
	a := newAllowance(1 << 31)
	a.add(1 << 31)
	a.add(1 << 31)
	if a.left != maxAllowance {
		t.Errorf("%d events are allowed, want maxAllowance", a.left)
	}
}
