package stream

import (
	"context"
	"fmt"
	"net/http"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/cri-streaming/pkg/streaming/portforward"
	"k8s.io/streaming/pkg/httpstream"
)

// streamPair carries one forwarded connection.
type streamPair struct{ data, errs httpstream.Stream }

// forwardSPDY serves port-forward over SPDY. A stream whose partner never arrives counts until the session ends.
func forwardSPDY(w http.ResponseWriter, r *http.Request, p *corev1.Pod, to portforward.PortForwarder) {
	conn := upgradeSPDY(r.Context(), w, r, portforward.SupportedProtocols, checkForwardStream)
	if conn == nil {
		return
	}
	defer conn.Close()
	incomplete := map[string]streamPair{}
	for {
		s, err := conn.accept()
		if err != nil {
			return
		}
		id := requestID(s)
		pair := incomplete[id]
		slot := &pair.errs
		if isDataStream(s) {
			slot = &pair.data
		}
		if *slot != nil {
			_ = s.Reset() // a duplicate
			continue
		}
		*slot = s
		if pair.data == nil || pair.errs == nil {
			incomplete[id] = pair
			continue
		}
		delete(incomplete, id)
		go func() {
			pair.forward(r.Context(), p, to)
			conn.RemoveStreams(pair.data, pair.errs)
		}()
	}
}

// forward connects the pair to the pod. Afterwards no data can wait on either stream: each is reset, except that the
// forwarder drains the data stream after a success. Writes fail only if the client has disconnected.
func (s streamPair) forward(ctx context.Context, p *corev1.Pod, to portforward.PortForwarder) {
	port, _ := portOf(s.data.Headers()) // checkForwardStream has accepted it
	if err := to.PortForward(ctx, p.Name, string(p.UID), port, s.data); err != nil {
		_, _ = fmt.Fprintf(s.errs, "error forwarding port %d to pod %s, uid %s: %v", port, p.Name, p.UID, err)
		_ = s.data.Reset()
	} else {
		_ = s.errs.Close()
		_ = s.data.Close()
	}
	_ = s.errs.Reset() // after Close, this only drops the client's data
}

func checkForwardStream(h http.Header) error {
	if kind := h.Get(corev1.StreamType); kind != corev1.StreamTypeData && kind != corev1.StreamTypeError {
		return fmt.Errorf("invalid stream type %q", kind)
	}
	_, err := portOf(h)
	return err
}

func portOf(h http.Header) (int32, error) {
	port, err := strconv.ParseUint(h.Get(corev1.PortHeader), 10, 16)
	if err != nil || port == 0 {
		return 0, fmt.Errorf("port %q: must be between 1 and 65535", h.Get(corev1.PortHeader))
	}
	return int32(port), nil
}

func isDataStream(s httpstream.Stream) bool {
	return s.Headers().Get(corev1.StreamType) == corev1.StreamTypeData
}

// requestID identifies the pair of s. Old clients send no ID, and create the data stream right after the error stream.
func requestID(s httpstream.Stream) string {
	if id := s.Headers().Get(corev1.PortForwardRequestIDHeader); id != "" {
		return id
	}
	errorStream := int(s.Identifier())
	if isDataStream(s) {
		errorStream -= 2 // a client's streams have odd numbers
	}
	return strconv.Itoa(errorStream)
}
