package apiserver

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/storage"
)

// blockedServer is a server whose reads wait until release is called. The store calls Verify before a read, to confirm
// that its replica of the cluster state (the hub) is current.
func blockedServer(t *testing.T) (h http.Handler, release func()) {
	wait := make(chan struct{})
	d := storage.New(storage.Config{Hub: journal.NewHub(journal.NewState(api.Decode)), Verify: func(ctx context.Context) error {
		select {
		case <-wait:
		case <-ctx.Done():
		}
		return ctx.Err()
	}})
	g, err := New(Config{Store: d, Streams: panickingStreams{}, Log: slog.New(slog.NewTextHandler(t.Output(), nil))})
	if err != nil {
		t.Fatal(err)
	}
	return g.Handler(nil), sync.OnceFunc(func() { close(wait) })
}

// panickingStreams is a [Streams] whose methods all panic.
type panickingStreams struct{}

func (panickingStreams) ServeLog(http.ResponseWriter, *http.Request, *corev1.Pod, *corev1.PodLogOptions) {
	panic("log")
}

func (panickingStreams) ServeExec(http.ResponseWriter, *http.Request, *corev1.Pod, *corev1.PodExecOptions) {
	panic("exec")
}

func (panickingStreams) ServeAttach(http.ResponseWriter, *http.Request, *corev1.Pod, *corev1.PodAttachOptions) {
	panic("attach")
}

func (panickingStreams) ServePortForward(http.ResponseWriter, *http.Request, *corev1.Pod, *corev1.PodPortForwardOptions) {
	panic("portforward")
}

func serveGET(h http.Handler, path string) (code int, body string, header http.Header) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	data, _ := io.ReadAll(w.Body)
	return w.Code, string(data), w.Header()
}

func TestARequestHonoursItsTimeout(t *testing.T) {
	t.Parallel()
	h, release := blockedServer(t)
	defer release()
	code, body, _ := serveGET(h, "/api/v1/pods?timeout=10ms")
	if code != http.StatusServiceUnavailable && code != http.StatusGatewayTimeout {
		t.Errorf("unexpected response %d %s", code, body)
	}
}

// The response points to the log, and must not quote the panic's value.
func TestAHandlerPanicReturns500(t *testing.T) {
	t.Parallel()
	g := &Server{requestMetrics: newRequestMetrics(), config: Config{Log: slog.New(slog.NewTextHandler(io.Discard, nil))}}
	h := g.withFilterChain(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("a bug") }))
	code, body, _ := serveGET(h, "/api/v1/pods")
	if code != http.StatusInternalServerError || !strings.Contains(body, "GET /api/v1/pods hit a bug in the agent; see the agent's log") || strings.Contains(body, "a bug\"") {
		t.Errorf("unexpected response %d %s", code, body)
	}
}

// It is too late for status 500, so the client must get a broken connection instead of a response that looks complete.
func TestAPanicAbortsAStartedResponse(t *testing.T) {
	t.Parallel()
	g := &Server{requestMetrics: newRequestMetrics(), config: Config{Log: slog.New(slog.DiscardHandler)}}
	for name, begin := range map[string]func(http.ResponseWriter) error{
		"a part":      func(w http.ResponseWriter) error { _, err := io.WriteString(w, "half"); return err },
		"a code":      func(w http.ResponseWriter) error { w.WriteHeader(http.StatusOK); return nil },
		"the headers": func(w http.ResponseWriter) error { return http.NewResponseController(w).Flush() },
	} {
		s := httptest.NewServer(g.withFilterChain(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			panic(fmt.Sprint("a bug: ", begin(w)))
		})))
		response, err := s.Client().Get(s.URL + "/api/v1/pods")
		var body []byte
		if err == nil {
			body, err = io.ReadAll(response.Body)
			response.Body.Close()
		}
		if err == nil || len(body) > len("half") {
			t.Errorf("%s has been sent: %q and no error", name, body)
		}
		s.Close()
	}
}

// Kubernetes' patch libraries panic on some malformed patches. The panic's text imitates their stack trace.
func TestAPanicInPatchCodeReturns400AndIsLogged(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	g := &Server{requestMetrics: newRequestMetrics(), config: Config{Log: slog.New(slog.NewTextHandler(&log, nil))}}
	h := g.withFilterChain(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		panic("index out of range\n" + patchPackages[0] + ".Patch.Apply()")
	}))
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodPatch, "/api/v1/namespaces/default/pods/p", nil))
	if w.Code != http.StatusBadRequest {
		t.Errorf("unexpected response %d %s", w.Code, w.Body)
	}
	if logged := log.String(); !strings.Contains(logged, "level=WARN") || !strings.Contains(logged, "pods/p") || !strings.Contains(logged, "index out of range") {
		t.Errorf("want a warning with the path and the panic, got: %s", logged)
	}
}
