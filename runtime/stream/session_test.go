package stream

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/remotecommand"
	"k8s.io/streaming/pkg/httpstream"
)

// A session is one exec, attach or port-forward connection. It counts against its namespace's memory with
// sessionBytes, its streams and its unread input. The tests leave little memory, so anything that is wrongly counted
// fails the session. newLab (stream_test.go) serves one pod in the namespace "ns". Its execs are local processes,
// serveTCP handles its port 80, and port 81 is closed. sessionBytes (256 KiB) is a session's minimum charge, and an
// open SPDY stream counts 2*streamBytes (16 KiB).

// leaveMemory uses up the namespace's memory except for n bytes, and checks at the end that those are released.
func (l *lab) leaveMemory(t *testing.T, n int64) {
	l.streams.memoryTimeout = 0
	l.streams.memory.Charge("ns", maxNamespaceBytes-n)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if l.streams.memory.Acquire(ctx, "ns", n, memoryLimit) != nil {
			t.Error("the session's memory was not released")
		}
	})
}

func dialSPDY(t *testing.T, d httpstream.Dialer) httpstream.Connection {
	t.Helper()
	conn, _, err := d.Dial("portforward.k8s.io")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

func streamHeaders(kind, request string) http.Header {
	return http.Header{corev1.StreamType: {kind}, corev1.PortHeader: {"80"}, corev1.PortForwardRequestIDHeader: {request}}
}

func createStream(t *testing.T, conn httpstream.Connection, kind string, request int) httpstream.Stream {
	t.Helper()
	s, err := conn.CreateStream(streamHeaders(kind, strconv.Itoa(request)))
	if err != nil {
		t.Fatalf("request %d: %v", request, err)
	}
	return s
}

func TestSessionsCountAgainstTheirNamespace(t *testing.T) {
	l := newLab(t)
	l.leaveMemory(t, sessionBytes-1)
	for namespace, want := range map[string]bool{"ns": true, "other": false} {
		l.pod.Namespace = namespace
		w := httptest.NewRecorder()
		l.streams.ServePortForward(w, httptest.NewRequest("POST", "/", nil), l.pod, &corev1.PodPortForwardOptions{})
		if refused := w.Code == http.StatusTooManyRequests; refused != want || l.streams.memory.Held("other") != 0 {
			t.Errorf("namespace %s: status %d; memory is held by %v", namespace, w.Code, l.streams.memory.Owners())
		}
	}
}

func TestASessionIsReleasedThoughTheLibraryKeepsItsConnection(t *testing.T) {
	l := newLab(t)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s, _ := l.streams.openSession(w, r, "ns") // the ledger is empty
		defer s.end()
		if _, _, err := s.Hijack(); err != nil {
			t.Error(err)
		}
	}))
	defer server.Close()
	if response, err := server.Client().Get(server.URL); err == nil {
		response.Body.Close()
		t.Fatal("the connection was not closed")
	}
	if l.streams.memory.Total() > 0 {
		t.Error("the session still counts")
	}
}

func TestInputThatIsReadDoesNotCount(t *testing.T) {
	eachProtocol(t, func(t *testing.T, l *lab, open func(string, any) remotecommand.Executor) {
		const free = 2 << 20
		l.leaveMemory(t, free)
		var out bytes.Buffer
		size := strconv.Itoa(10 * free)
		e := open("exec", &corev1.PodExecOptions{Command: []string{"sh", "-c", "head -c " + size + " | wc -c"}, Stdin: true, Stdout: true})
		err := e.StreamWithContext(t.Context(), remotecommand.StreamOptions{Stdin: bytes.NewReader(make([]byte, 10*free)), Stdout: &out})
		if err != nil || strings.TrimSpace(out.String()) != size {
			t.Errorf("stdout %q, %v; want %s", out.String(), err, size)
		}
	})
}

// The container has no stdin, so nothing reads the input. appendLog creates the log of its running attempt.
func TestUnreadSPDYInputFailsTheCommand(t *testing.T) {
	l := newLab(t)
	l.leaveMemory(t, sessionBytes)
	l.appendLog(t, 1, "")
	e, err := executors["SPDY"](&rest.Config{Host: l.server.URL}, l.url(t, "attach", &corev1.PodAttachOptions{Stdin: true, Stdout: true}))
	if err != nil {
		t.Fatal(err)
	}
	err = e.StreamWithContext(t.Context(), remotecommand.StreamOptions{Stdin: bytes.NewReader(make([]byte, 10*sessionBytes)), Stdout: io.Discard})
	if err == nil || !strings.Contains(err.Error(), errMemoryLimit.Error()) {
		t.Errorf("got %v; want errMemoryLimit", err)
	}
}

// Channel 0 is stdin, and 4 carries terminal sizes as JSON, in which spaces never complete a message.
func TestWebSocketInputIsLimited(t *testing.T) {
	for name, c := range map[string]struct {
		channel        byte
		size, messages int
	}{
		"a large frame":             {0, 10 * sessionBytes, 1},
		"an endless resize message": {4, sessionBytes / 10, 100},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t)
			l.leaveMemory(t, sessionBytes)
			u := l.url(t, "exec", &corev1.PodExecOptions{Command: []string{"cat"}, Stdin: true})
			u.Scheme = "ws"
			conn, _, err := (&websocket.Dialer{Subprotocols: []string{"v4.channel.k8s.io"}, WriteBufferSize: 2 * c.size}).Dial(u.String(), nil)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			_ = conn.NetConn().SetDeadline(time.Now().Add(time.Minute))
			for range c.messages {
				if err := conn.WriteMessage(websocket.BinaryMessage, append([]byte{c.channel}, strings.Repeat(" ", c.size)...)); err != nil {
					t.Fatal(err)
				}
			}
			for status := []byte{}; !bytes.Contains(status, []byte(errMemoryLimit.Error())); {
				if _, status, err = conn.ReadMessage(); err != nil {
					t.Fatalf("no status reported the limit: %v", err)
				}
			}
		})
	}
}

// A forward has two streams, and so counts 4*streamBytes. Together, the requests would need ten times the free memory.
func TestFinishedForwardsDoNotCount(t *testing.T) {
	const free = 2 << 20
	l := newLab(t)
	l.leaveMemory(t, free)
	ended := l.serveTCP(t, func(c net.Conn) error {
		n, _ := io.Copy(io.Discard, c)
		_, err := io.WriteString(c, strconv.FormatInt(n, 10))
		return err
	})
	conn := dialSPDY(t, forwarders["SPDY"](t, l))
	size := 5 * free // in one frame
	for request := range 10 * free / (4 * streamBytes) {
		createStream(t, conn, corev1.StreamTypeError, request).Close()
		data := createStream(t, conn, corev1.StreamTypeData, request)
		_, _ = data.Write(make([]byte, size)) // the response shows a failure
		data.Close()
		if got, err := io.ReadAll(data); string(got) != strconv.Itoa(size) {
			t.Fatalf("request %d: the pod got %q of %d bytes, %v", request, got, size, err)
		}
		<-ended
		size = request
	}
}

func TestAbortedForwardsDoNotCount(t *testing.T) {
	for protocol, dialer := range forwarders {
		for name, port := range map[string]string{"closed by the pod": "80", "refused": "81"} {
			t.Run(protocol+"/"+name, func(t *testing.T) {
				l := newLab(t)
				l.leaveMemory(t, sessionBytes)
				ended := l.serveTCP(t, func(net.Conn) error { return nil })
				conn := dialSPDY(t, dialer(t, l))
				for request := range 2 * sessionBytes / streamBytes {
					errs := createStream(t, conn, corev1.StreamTypeError, request)
					errs.Close()
					go func() { _, _ = io.Copy(io.Discard, errs) }()
					headers := streamHeaders(corev1.StreamTypeData, strconv.Itoa(request))
					headers[corev1.PortHeader] = []string{port}
					data, err := conn.CreateStream(headers)
					if err != nil {
						t.Fatalf("request %d: %v", request, err)
					}
					// A failure of the session shows in the next request.
					if name == "refused" {
						_, _ = data.Write(make([]byte, streamBytes))
					}
					_, _ = io.Copy(io.Discard, data)
					_ = data.Reset()
					_, _ = data.Write(make([]byte, streamBytes))
					if name != "refused" {
						<-ended
					}
				}
			})
		}
	}
}

// accepted is the number of streams that succeed, and last is the request ID of the one that exceeds a limit.
func TestExcessiveStreamsCloseTheSession(t *testing.T) {
	for protocol, dialer := range forwarders {
		for name, c := range map[string]struct {
			accepted int
			last     string
		}{
			"unpaired":     {sessionBytes / (2 * streamBytes), "last"},
			"large header": {0, strings.Repeat("x", 10*maxHeaderFieldBytes)},
		} {
			t.Run(protocol+"/"+name, func(t *testing.T) {
				l := newLab(t)
				l.leaveMemory(t, sessionBytes)
				conn := dialSPDY(t, dialer(t, l))
				for request := range c.accepted {
					createStream(t, conn, corev1.StreamTypeData, request)
				}
				go func() { _, _ = conn.CreateStream(streamHeaders(corev1.StreamTypeData, c.last)) }() // gets no reply
				select {
				case <-conn.CloseChan():
				case <-time.After(time.Minute):
					t.Error("the session stays open")
				}
			})
		}
	}
}
