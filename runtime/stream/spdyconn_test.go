package stream

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	frames "github.com/moby/spdystream/spdy"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/remotecommand"
	"k8s.io/client-go/transport/spdy"
	"k8s.io/streaming/pkg/httpstream"
)

// newLab (stream_test.go) serves one pod, whose execs are local processes and whose port 80 is handled by serveTCP.
// streamHeaders(TYPE, REQUEST-ID) describes a port-forward stream to that port.

// trackedWriter stays in memory for as long as any part of its session.
type trackedWriter struct{ http.ResponseWriter }

func (w *trackedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// interruptedClient creates streams without waiting for the replies, sends data on each, and disconnects. With
// awaitReplies, it reads one frame before it disconnects.
func interruptedClient(t *testing.T, u *url.URL, protocol string, streams []http.Header, awaitReplies bool) {
	t.Helper()
	conn := dial(t, u.Host)
	defer conn.Close()
	r := &http.Request{Method: "POST", URL: u, Header: http.Header{"Connection": {"Upgrade"}, "Upgrade": {"SPDY/3.1"}, httpstream.HeaderProtocolVersion: {protocol}}}
	if err := r.Write(conn); err != nil {
		t.Fatal(err)
	}
	in := bufio.NewReader(conn)
	if response, err := http.ReadResponse(in, r); err != nil || response.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("upgrade: %v, %v", response, err)
	}
	var out bytes.Buffer
	framer, err := frames.NewFramer(&out, in)
	for i := 0; i < len(streams) && err == nil; i++ {
		id := frames.StreamId(2*i + 1)
		if err = framer.WriteFrame(&frames.SynStreamFrame{StreamId: id, Headers: streams[i]}); err == nil {
			err = framer.WriteFrame(&frames.DataFrame{StreamId: id, Data: []byte("data")})
		}
	}
	if err == nil {
		_, err = out.WriteTo(conn)
	}
	if err == nil && awaitReplies {
		_, err = framer.ReadFrame()
	}
	if err != nil {
		t.Fatal(err)
	}
}

// A goroutine that still waits for a stream would keep its session in memory. The garbage collector shows that none
// does.
func TestInterruptedSPDYSessionsAreFreed(t *testing.T) {
	const sessions = 20
	command := func(kinds ...string) (all []http.Header) {
		for _, kind := range kinds {
			all = append(all, http.Header{corev1.StreamType: {kind}})
		}
		return all
	}
	pairs := func(n int) (all []http.Header) {
		for i := range n {
			all = append(all, streamHeaders(corev1.StreamTypeError, strconv.Itoa(i)), streamHeaders(corev1.StreamTypeData, strconv.Itoa(i)))
		}
		return all
	}
	for name, c := range map[string]struct {
		path, protocol string
		streams        []http.Header
	}{
		"exec with a missing stream":  {"exec", "v4.channel.k8s.io", command("error", "stdin")},
		"exec with surplus streams":   {"exec", "v4.channel.k8s.io", command("error", "stdin", "stdout", "stdout", "other")},
		"an unpaired forward":         {"portforward", "portforward.k8s.io", pairs(1)[1:]},
		"forwards that are under way": {"portforward", "portforward.k8s.io", pairs(20)},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t)
			freed := make(chan struct{}, sessions)
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				tracked := &trackedWriter{w}
				runtime.AddCleanup(tracked, func(freed chan struct{}) { freed <- struct{}{} }, freed)
				l.server.Config.Handler.ServeHTTP(tracked, r)
			}))
			defer server.Close()
			u := l.url(t, c.path, &corev1.PodExecOptions{Command: []string{"cat"}, Stdin: true, Stdout: true})
			u.Host = server.Listener.Addr().String()
			for i := range sessions {
				interruptedClient(t, u, c.protocol, c.streams, i%2 == 0)
			}
			collect, deadline := time.Tick(20*time.Millisecond), time.After(time.Minute)
			for left := sessions; left > 0; {
				select {
				case <-freed:
					left--
				case <-collect:
					runtime.GC()
				case <-deadline:
					t.Fatalf("%d of %d sessions stay in memory", left, sessions)
				}
			}
		})
	}
}

func TestProtocolsBeforeV4ReportFailuresAsText(t *testing.T) {
	l := newLab(t)
	for _, protocol := range []string{"v2.channel.k8s.io", "v3.channel.k8s.io"} {
		for _, code := range []string{"0", "3"} {
			transport, upgrader, err := spdy.RoundTripperFor(&rest.Config{Host: l.server.URL})
			if err != nil {
				t.Fatal(err)
			}
			u := l.url(t, "exec", &corev1.PodExecOptions{Command: []string{"sh", "-c", "cat; exit " + code}, Stdin: true, Stdout: true})
			e, err := remotecommand.NewSPDYExecutorForProtocols(transport, upgrader, "POST", u, protocol)
			if err != nil {
				t.Fatal(err)
			}
			var out bytes.Buffer
			err = e.StreamWithContext(t.Context(), remotecommand.StreamOptions{Stdin: strings.NewReader("in"), Stdout: &out})
			reported := err == nil && code == "0" || err != nil && strings.HasSuffix(err.Error(), "exit code "+code)
			if out.String() != "in" || !reported {
				t.Errorf("%s, exit code %s: stdout %q, %v", protocol, code, out.String(), err)
			}
		}
	}
}

// Old clients send no request ID, so an error stream is paired with the data stream that follows it.
func TestForwardWithoutRequestIDs(t *testing.T) {
	l := newLab(t)
	l.serveTCP(t, func(c net.Conn) error {
		_, err := io.WriteString(c, "hello")
		return err
	})
	conn := dialSPDY(t, forwarders["SPDY"](t, l))
	for _, h := range []http.Header{{corev1.StreamType: {"data"}}, {corev1.StreamType: {"data"}, corev1.PortHeader: {"0"}}, streamHeaders("other", "")} {
		if _, err := conn.CreateStream(h); err == nil {
			t.Errorf("a stream with the headers %v was accepted", h)
		}
	}
	if _, err := conn.CreateStream(streamHeaders(corev1.StreamTypeError, "")); err != nil {
		t.Fatal(err)
	}
	data, err := conn.CreateStream(streamHeaders(corev1.StreamTypeData, ""))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(data); string(got) != "hello" {
		t.Errorf("got %q, %v; want hello", got, err)
	}
}
