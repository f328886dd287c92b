package sdk

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http/httptrace"
	"strconv"
	"sync"
	"time"

	"github.com/gorilla/websocket"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/remotecommand"
)

// ExecOptions are the options of [Client.Exec].
type ExecOptions struct {
	// Command is the program and its arguments. It does not run in a shell.
	Command []string
	// Container can be empty if the pod has only one.
	Container string
	// Stdin, if not nil, is the command's input. One call of its Read method can still be in
	// progress when Exec returns.
	Stdin io.Reader
	// Stdout and Stderr receive the command's output; nil discards it. They can be the same writer.
	Stdout, Stderr io.Writer
	// TTY gives the command a terminal. All output then goes to Stdout.
	TTY bool
	// Resize, if not nil, delivers the size of that terminal whenever it changes.
	Resize <-chan TerminalSize
}

// TerminalSize is the size of a terminal in characters.
type TerminalSize struct{ Width, Height uint16 }

// ExitError is a command that ran and exited with a code other than zero.
type ExitError struct{ Code int }

// Error implements the error interface.
func (e *ExitError) Error() string {
	return fmt.Sprintf("command terminated with exit code %d", e.Code)
}

// Exec runs a command in a container and waits for it to exit. It returns an [*ExitError] if the
// exit code is not zero. The user must be able to get and create pods/exec.
//
// Exec never repeats a command. If the connection is lost or ctx ends after the request was sent,
// the error matches [ErrOutcomeUnknown]. As in Kubernetes, the command's input is then closed, but
// the command is not killed. Without o.Stdin, an agent that does not respond for a minute counts as
// a lost connection.
func (c *Client) Exec(ctx context.Context, namespace, pod string, o ExecOptions) error {
	stream, err := c.newPodStream(ctx, namespace, pod, "exec", &corev1.PodExecOptions{
		Container: o.Container, Command: o.Command, Stdin: o.Stdin != nil, Stdout: true, Stderr: !o.TTY, TTY: o.TTY,
	})
	if err != nil {
		return err
	}
	defer stream.close()
	s := &execSession{stream: stream, hasInput: o.Stdin != nil}
	if err := s.connect(); err != nil {
		return err
	}
	if o.Stdin != nil {
		go s.sendInput(o.Stdin)
	}
	if o.TTY && o.Resize != nil {
		go s.sendSizes(o.Resize)
	}
	return s.receive(map[byte]io.Writer{remotecommand.StreamStdOut: o.Stdout, remotecommand.StreamStdErr: o.Stderr})
}

// execSession is the client of Kubernetes' WebSocket protocol for commands, version 5. The first
// byte of each message selects a channel. client-go has such a client too, but the SDK does not
// depend on client-go.
type execSession struct {
	stream   *podStream
	socket   *websocket.Conn
	sending  sync.Mutex
	hasInput bool
}

const (
	execBufferSize   = 32 << 10
	execPingAfter    = 15 * time.Second
	execSilenceLimit = time.Minute
)

func (s *execSession) connect() error {
	dialer := websocket.Dialer{
		NetDialContext:   s.stream.dial,
		TLSClientConfig:  s.stream.tls,
		Subprotocols:     []string{remotecommand.StreamProtocolV5Name},
		HandshakeTimeout: time.Minute,
		ReadBufferSize:   execBufferSize,
		WriteBufferSize:  2 * execBufferSize, // the server cannot read a message that is split into frames
	}
	connected := false // from then on, the request may have reached the agent
	ctx := httptrace.WithClientTrace(s.stream.ctx, &httptrace.ClientTrace{
		GotConn:          func(httptrace.GotConnInfo) { connected = true },
		TLSHandshakeDone: func(_ tls.ConnectionState, err error) { connected = err == nil },
	})
	socket, response, err := dialer.DialContext(ctx, s.stream.url("ws").String(), s.stream.header)
	switch {
	case errors.Is(err, websocket.ErrBadHandshake):
		return responseError(response)
	case err != nil && connected:
		return s.outcomeUnknown(err)
	case err != nil:
		return s.stream.interrupted(err)
	}
	s.stream.warn(response)
	s.socket = socket
	return nil
}

// send reports whether the connection is still open. If it is not, receive returns the reason.
func (s *execSession) send(channel byte, data ...byte) bool {
	s.sending.Lock()
	defer s.sending.Unlock()
	return s.socket.WriteMessage(websocket.BinaryMessage, append([]byte{channel}, data...)) == nil
}

func (s *execSession) sendInput(input io.Reader) {
	buffer := make([]byte, execBufferSize)
	for {
		n, err := input.Read(buffer)
		if n > 0 && !s.send(remotecommand.StreamStdIn, buffer[:n]...) {
			return
		}
		switch {
		case err == io.EOF:
			s.send(remotecommand.StreamClose, remotecommand.StreamStdIn)
			return
		case err != nil:
			s.stream.abort(fmt.Errorf("read the command's input: %w", err))
			return
		}
	}
}

func (s *execSession) sendSizes(sizes <-chan TerminalSize) {
	for {
		select {
		case <-s.stream.ctx.Done():
			return
		case size, open := <-sizes:
			data, _ := json.Marshal(size) // two numbers
			if !open || !s.send(remotecommand.StreamResize, data...) {
				return
			}
		}
	}
}

// receive copies the output until the command's status arrives, which is the last message.
func (s *execSession) receive(outputs map[byte]io.Writer) error {
	for {
		message, err := s.nextMessage()
		if err != nil {
			return s.outcomeUnknown(err)
		}
		if len(message) < 2 { // the server begins with an empty message
			continue
		}
		channel, data := message[0], message[1:]
		if channel == remotecommand.StreamErr {
			return s.result(data)
		}
		if output := outputs[channel]; output != nil {
			if _, err := output.Write(data); err != nil {
				return s.outcomeUnknown(fmt.Errorf("write the command's output: %w", err))
			}
		}
	}
}

// nextMessage waits for a message for as long as the agent responds to pings. It pings only while
// it waits: a ping after the agent has closed the connection could discard unread output.
func (s *execSession) nextMessage() ([]byte, error) {
	if !s.hasInput { // a ping would wait behind input that the command has not read
		ping := time.AfterFunc(execPingAfter, func() {
			_ = s.socket.WriteControl(websocket.PingMessage, nil, time.Time{}) // the read reports a failure
		})
		defer ping.Stop()
		giveUp := time.AfterFunc(execSilenceLimit, func() {
			s.stream.abort(fmt.Errorf("the agent has not responded for %s", execSilenceLimit))
		})
		defer giveUp.Stop()
		s.socket.SetPongHandler(func(string) error {
			ping.Reset(execPingAfter)
			giveUp.Reset(execSilenceLimit)
			return nil
		})
	}
	_, message, err := s.socket.ReadMessage()
	return message, err
}

func (s *execSession) result(encodedStatus []byte) error {
	var status metav1.Status
	if err := json.Unmarshal(encodedStatus, &status); err != nil {
		return s.outcomeUnknown(err)
	}
	if status.Status == metav1.StatusSuccess {
		return nil
	}
	failure := &Error{status: status}
	for _, cause := range failure.Causes() {
		if code, err := strconv.Atoi(cause.Message); err == nil && cause.Type == remotecommand.ExitCodeCauseType {
			return &ExitError{Code: code}
		}
	}
	return failure
}

func (s *execSession) outcomeUnknown(err error) error {
	return classifiedf(ErrOutcomeUnknown, "the command in pod %s might still be running: %w", s.stream.pod, cmp.Or(context.Cause(s.stream.ctx), err))
}
