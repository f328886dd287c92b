package stream

import (
	"context"
	"errors"
	"net/http"

	"k8s.io/cri-streaming/pkg/streaming/remotecommand"
	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"
)

// serveSPDY serves exec and attach over SPDY, where the client creates the streams.
func serveSPDY(w http.ResponseWriter, r *http.Request, o *remotecommand.Options, do streamHandler) {
	protocol, err := httpstream.Handshake(r, w, remotecommand.SupportedStreamingProtocols)
	if err != nil {
		return // Handshake has sent the error response
	}
	type offer struct {
		stream   httpstream.Stream
		accepted <-chan struct{}
	}
	offers := make(chan offer)
	setup, endSetup := context.WithTimeout(r.Context(), creationTimeout)
	defer endSetup()
	conn := spdy.NewResponseUpgrader().UpgradeResponse(w, r, func(s httpstream.Stream, accepted <-chan struct{}) error {
		select {
		case offers <- offer{s, accepted}:
			return nil
		case <-setup.Done():
			return errors.New("the session expects no more streams")
		}
	})
	if conn == nil {
		return // UpgradeResponse has sent the error response
	}
	defer conn.Close()
	conn.SetIdleTimeout(idleTimeout)

	// As in kubelet, only the number of streams must match the request.
	streams := map[string]httpstream.Stream{}
	for range streamCount(protocol, o) {
		select {
		case next := <-offers:
			<-next.accepted
			streams[next.stream.Headers().Get(remotecommand.StreamType)] = next.stream
		case <-setup.Done():
			return
		}
	}
	endSetup()
	stdin, errorStream := streams[remotecommand.StreamTypeStdin], streams[remotecommand.StreamTypeError]
	if errorStream == nil {
		return
	}
	if protocol == remotecommand.StreamProtocolV1Name && stdin != nil {
		_ = stdin.Close() // v1 closes the unused direction
	}
	err = do(r.Context(), stdin, streams[remotecommand.StreamTypeStdout], streams[remotecommand.StreamTypeStderr],
		resizes(r.Context(), streams[remotecommand.StreamTypeResize]))
	writeOutcome(errorStream, protocol, outcome(err))
}

// streamCount returns how many streams a client creates.
func streamCount(protocol string, o *remotecommand.Options) int {
	canResize := protocol == remotecommand.StreamProtocolV3Name || protocol == remotecommand.StreamProtocolV4Name
	n := 1 // the error stream
	for _, requested := range []bool{o.Stdin, o.Stdout, o.Stderr, o.TTY && canResize} {
		if requested {
			n++
		}
	}
	return n
}
