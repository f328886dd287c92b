package stream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cri-streaming/pkg/streaming/remotecommand"
	"k8s.io/streaming/pkg/httpstream/wsstream"
	utilexec "k8s.io/utils/exec"
)

// serveWebSocket serves v5.channel.k8s.io, which kubectl prefers and which can signal EOF on stdin.
// cri-streaming supports only up to v4.
func serveWebSocket(w http.ResponseWriter, r *http.Request, o *remotecommand.Options, do streamHandler) {
	channels := make([]wsstream.ChannelType, 5) // all ignored unless asked for
	channels[remotecommand.StreamErr] = wsstream.WriteChannel
	channels[remotecommand.StreamResize] = wsstream.ReadChannel
	if o.Stdin {
		channels[remotecommand.StreamStdIn] = wsstream.ReadChannel
	}
	if o.Stdout {
		channels[remotecommand.StreamStdOut] = wsstream.WriteChannel
	}
	if o.Stderr {
		channels[remotecommand.StreamStdErr] = wsstream.WriteChannel
	}
	conn := wsstream.NewConn(map[string]wsstream.ChannelProtocolConfig{
		remotecommand.StreamProtocolV5Name: {Binary: true, Channels: channels},
	})
	conn.SetIdleTimeout(idleTimeout)
	_, streams, err := conn.Open(w, r)
	if err != nil {
		return // Open has sent the error response
	}
	defer conn.Close()

	// An empty message tells the client that it is connected.
	first := streams[remotecommand.StreamErr]
	switch {
	case o.Stdout:
		first = streams[remotecommand.StreamStdOut]
	case o.Stderr:
		first = streams[remotecommand.StreamStdErr]
	}
	if _, err := first.Write(nil); err != nil {
		return
	}
	var in io.Reader
	if o.Stdin {
		in = streams[remotecommand.StreamStdIn]
	}
	err = do(r.Context(), in, streams[remotecommand.StreamStdOut], streams[remotecommand.StreamStdErr],
		resizes(r.Context(), streams[remotecommand.StreamResize]))
	writeOutcome(streams[remotecommand.StreamErr], remotecommand.StreamProtocolV5Name, err)
}

// writeOutcome writes a streamHandler's result to the error stream, which fails only if the client has disconnected.
// Protocols before v4 carry only a failure's message.
func writeOutcome(w io.Writer, protocol string, result error) {
	status := outcome(result)
	message := []byte(status.Message)
	if protocol == remotecommand.StreamProtocolV4Name || protocol == remotecommand.StreamProtocolV5Name {
		message, _ = json.Marshal(status) // plain strings and numbers
	}
	if len(message) > 0 {
		_, _ = w.Write(message)
	}
}

// maxResizeBytes limits one resize message, which the decoder buffers.
const maxResizeBytes = 4096

// resizes decodes terminal sizes up to the first invalid one. from can be nil.
func resizes(ctx context.Context, from io.Reader) <-chan remotecommand.TerminalSize {
	to := make(chan remotecommand.TerminalSize)
	if from == nil {
		close(to)
		return to
	}
	go func() {
		defer func() {
			close(to)
			_, _ = io.Copy(io.Discard, from) // unread data would block the connection's other streams
		}()
		limited := &io.LimitedReader{R: from}
		in := json.NewDecoder(limited)
		for {
			limited.N = maxResizeBytes
			var size remotecommand.TerminalSize
			if in.Decode(&size) != nil {
				return
			}
			select {
			case to <- size:
			case <-ctx.Done():
				return
			}
		}
	}()
	return to
}

// outcome converts a streamHandler's result to the Status for the error stream.
func outcome(err error) metav1.Status {
	var exit utilexec.ExitError
	switch {
	case err == nil:
		return metav1.Status{Status: metav1.StatusSuccess}
	case errors.As(err, &exit) && exit.Exited():
		return metav1.Status{
			Status: metav1.StatusFailure,
			Reason: remotecommand.NonZeroExitCodeReason,
			Details: &metav1.StatusDetails{Causes: []metav1.StatusCause{
				{Type: remotecommand.ExitCodeCauseType, Message: strconv.Itoa(exit.ExitStatus())},
			}},
			Message: fmt.Sprintf("command terminated with non-zero exit code: %v", exit),
		}
	}
	return metav1.Status{
		Status:  metav1.StatusFailure,
		Reason:  metav1.StatusReasonInternalError,
		Message: fmt.Sprintf("Internal error occurred: error executing command in container: %v", err),
		Code:    http.StatusInternalServerError,
	}
}
