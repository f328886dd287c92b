package stream

import (
	"context"
	"fmt"
	"net/http"

	"k8s.io/cri-streaming/pkg/streaming/remotecommand"
	"k8s.io/streaming/pkg/httpstream"
)

// serveSPDY serves exec and attach over SPDY.
func serveSPDY(w http.ResponseWriter, r *http.Request, o *remotecommand.Options, do streamHandler) {
	setup, cancel := context.WithTimeout(r.Context(), creationTimeout)
	defer cancel()
	conn := upgradeSPDY(setup, w, r, remotecommand.SupportedStreamingProtocols, checkCommandStream)
	if conn == nil {
		return
	}
	defer conn.Close()

	// As in kubelet, only the number of streams must match the request.
	streams := map[string]httpstream.Stream{}
	for range streamCount(conn.protocol, o) {
		s, err := conn.accept()
		if err != nil {
			return
		}
		streams[s.Headers().Get(remotecommand.StreamType)] = s
	}
	conn.stopAccepting()
	stdin, errorStream := streams[remotecommand.StreamTypeStdin], streams[remotecommand.StreamTypeError]
	if errorStream == nil {
		return
	}
	if conn.protocol == remotecommand.StreamProtocolV1Name && stdin != nil {
		_ = stdin.Close() // v1 closes the unused direction
	}
	err := do(r.Context(), stdin, streams[remotecommand.StreamTypeStdout], streams[remotecommand.StreamTypeStderr],
		resizes(r.Context(), streams[remotecommand.StreamTypeResize]))
	writeOutcome(errorStream, conn.protocol, err)
}

func checkCommandStream(h http.Header) error {
	switch kind := h.Get(remotecommand.StreamType); kind {
	case remotecommand.StreamTypeError, remotecommand.StreamTypeStdin, remotecommand.StreamTypeStdout, remotecommand.StreamTypeStderr, remotecommand.StreamTypeResize:
		return nil
	default:
		return fmt.Errorf("invalid stream type %q", kind)
	}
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
