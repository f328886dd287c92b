package apiserver_test

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/must"
)

// configMap (objects_test.go) has the data {"a": "1"}, and configMapsPath is its collection in the namespace default.

func dial(t testing.TB, s *apiservertest.Server) net.Conn {
	t.Helper()
	c := must.Get(net.Dial("unix", s.Socket))(t)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// expectNoGoroutineLeak polls until there are about as many as before. It counts the whole process, so its caller
// must not be a parallel test.
func expectNoGoroutineLeak(t *testing.T, before int) {
	t.Helper()
	const tolerance = 10 // allows for background goroutines
	now := 0
	for deadline := time.Now().Add(testTimeout); time.Now().Before(deadline); {
		if now = runtime.NumGoroutine(); now <= before+tolerance {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Errorf("leak: %d goroutines, and %d before", now, before)
}

// No input may get a successful response, change the ConfigMap or leak a goroutine. A truncated YAML body is still
// valid YAML, so it must be rejected by its length.
func TestTheServerSurvivesMalformedInput(t *testing.T) {
	s := startAPIServer(t)
	s.Must(configMap("a"))
	c := s.HTTP()
	const half = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: a\n"
	before := runtime.NumGoroutine()
	random := rand.NewChaCha8([32]byte{1})
	noise := make([]byte, 100_000)
	_, _ = random.Read(noise)
	const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
	for name, bytes := range map[string]string{
		"noise":                      string(noise),
		"zeros":                      strings.Repeat("\x00", 100_000),
		"a line without end":         "GET /" + strings.Repeat("a", 2<<20),
		"headers without end":        "GET / HTTP/1.1\r\nHost: x\r\n" + strings.Repeat("X-Header: "+strings.Repeat("y", 1000)+"\r\n", 3000),
		"no host":                    "GET / HTTP/1.1\r\n\r\n",
		"no version":                 "GET /\r\n\r\n",
		"an unknown version":         "GET / HTTP/9.9\r\nHost: x\r\n\r\n",
		"two lengths":                "POST /api/v1/namespaces HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nContent-Length: 4\r\n\r\n{}{}",
		"length and chunks":          "POST /api/v1/namespaces HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
		"an invalid chunk size":      "POST /api/v1/namespaces HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzzz\r\n",
		"a truncated body":           "POST /api/v1/namespaces HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n\r\n{",
		"a negative length":          "POST /api/v1/namespaces HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\n",
		"a line break in a header":   "GET / HTTP/1.1\r\nHost: x\r\nA: b\rc\n\r\n",
		"HTTP/2, then noise":         preface + string(noise),
		"HTTP/2, a frame too large":  preface + "\xff\xff\xff\x00\x00\x00\x00\x00\x01",
		"HTTP/2, settings on stream": preface + "\x00\x00\x00\x04\x00\x00\x00\x00\x01",
		"HTTP/2, headers of noise":   preface + "\x00\x00\x00\x04\x00\x00\x00\x00\x00" + "\x00\x10\x00\x01\x04\x00\x00\x00\x01" + string(noise[:4096]),
		"HTTP/2, half a preface":     preface[:10],
		"another protocol":           "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + string(noise[:500]),
		"nothing":                    "",
		"half an object":             "PUT " + configMapsPath + "/a HTTP/1.1\r\nHost: x\r\nContent-Type: application/yaml\r\nContent-Length: 1000\r\n\r\n" + half,
		"half a patch":               "PATCH " + configMapsPath + "/a?fieldManager=m&force=true HTTP/1.1\r\nHost: x\r\nContent-Type: application/apply-patch+yaml\r\nContent-Length: 1000\r\n\r\n" + half + "data: {a: '2'}\n",
	} {
		conn := dial(t, s)
		_ = conn.SetDeadline(time.Now().Add(testTimeout))
		_, _ = io.WriteString(conn, bytes) // it may be refused halfway
		_ = conn.(*net.UnixConn).CloseWrite()
		response, _ := io.ReadAll(conn) // until the server closes the connection
		if i := strings.IndexByte(string(response), ' '); strings.HasPrefix(string(response), "HTTP/1.1 ") && response[i+1] != '4' && response[i+1] != '5' {
			t.Errorf("%s: got %.100q, want an error status", name, response)
		}
		_ = conn.Close()
		if body := get(t, c, configMapsPath+"/a", "application/json", http.StatusOK); !strings.Contains(body, `"a":"1"`) {
			t.Errorf("after %s: %s", name, body)
		}
	}
	if err := tls.Client(dial(t, s), &tls.Config{InsecureSkipVerify: true}).HandshakeContext(t.Context()); err == nil {
		t.Error("the socket speaks TLS")
	}
	expectNoGoroutineLeak(t, before)
}

// Each copy doubles the value. A JSON patch can copy at most 3 MiB, the limit of a request's body.
func TestAPatchThatDoublesItselfIsRefused(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	s.Must(configMap("a"))
	var patch strings.Builder
	patch.WriteString(`[{"op":"add","path":"/x","value":{"a":"0123456789"}}`)
	for i := range 19 { // some 10 MB
		fmt.Fprintf(&patch, `,{"op":"copy","from":"/x","path":"/x/%d"}`, i)
	}
	patch.WriteString("]")
	resp, _, status := send(t, s.HTTP(), http.MethodPatch, configMapsPath+"/a", map[string]string{"Content-Type": "application/json-patch+json"}, strings.NewReader(patch.String()))
	if resp.StatusCode != http.StatusUnprocessableEntity {
		t.Errorf("unexpected response %d %s", resp.StatusCode, status.Message)
	}
}

// The cost of a patch grows with its depth times its size, so only the combination is rejected. Braces inside a string
// do not count as nesting. Depth times size can be 64 MiB (maxCopied), and 1000 levels of 100 kB come to 100 MB.
func TestADeepAndLargePatchIsRejected(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	s.Must(configMap("a"))
	for name, c := range map[string]struct{ levels, size, code int }{
		"deep and large": {1000, 100_000, http.StatusBadRequest},
		"deep":           {1000, 10, http.StatusOK},
		"large":          {1, 900_000, http.StatusOK},
	} {
		patch := `{"data":{"b":"` + strings.Repeat(`\"{`, c.size/3) + `"},"x":` + strings.Repeat(`{"a":`, c.levels) + "1" + strings.Repeat("}", c.levels) + "}"
		resp, _, status := send(t, s.HTTP(), http.MethodPatch, configMapsPath+"/a", map[string]string{"Content-Type": "application/merge-patch+json"}, strings.NewReader(patch))
		if resp.StatusCode != c.code || c.code >= 400 && !strings.Contains(status.Message, "levels of nesting are too many") {
			t.Errorf("%s: unexpected response %d %s", name, resp.StatusCode, status.Message)
		}
	}
}

func TestOversizedHeadersAreRejected(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	conn := dial(t, s)
	_ = conn.SetDeadline(time.Now().Add(testTimeout))
	fmt.Fprint(conn, "GET / HTTP/1.1\r\nHost: x\r\n")
	for err := error(nil); err == nil; {
		_, err = fmt.Fprintf(conn, "X: %s\r\n", strings.Repeat("y", 10_000))
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil || resp.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
		t.Errorf("got %+v, %v; want status 431", resp, err)
	}
}

// All concurrent creates must succeed eventually, and every rejection must have Retry-After.
// The test is serial, because it uses every core and logs the heap of the whole process.
func TestManyConcurrentCreates(t *testing.T) {
	s := startAPIServer(t)
	const objects = 2000 // test/e2e covers 10,000
	at := time.Now()
	transport := &http.Transport{DialContext: s.Config().Dial, MaxConnsPerHost: 400, MaxIdleConnsPerHost: 400}
	t.Cleanup(transport.CloseIdleConnections)
	c := &http.Client{Transport: transport}
	var wg sync.WaitGroup
	var mu sync.Mutex
	refused := 0
	for i := range objects {
		wg.Go(func() {
			m := configMap(fmt.Sprintf("m-%05d", i))
			m.Kind, m.APIVersion = "ConfigMap", "v1"
			body, err := json.Marshal(m)
			if err != nil {
				t.Error(err)
				return
			}
			for {
				req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://localhost"+configMapsPath, bytes.NewReader(body))
				if err != nil {
					t.Error(err)
					return
				}
				req.Header.Set("Content-Type", "application/json")
				resp, err := c.Do(req)
				if err != nil {
					t.Error(err)
					return
				}
				text, _ := io.ReadAll(resp.Body)
				_ = resp.Body.Close()
				switch {
				case resp.StatusCode == http.StatusCreated:
					return
				case resp.StatusCode == http.StatusTooManyRequests && resp.Header.Get("Retry-After") != "":
					mu.Lock()
					refused++
					mu.Unlock()
				default:
					t.Errorf("unexpected response %d %s", resp.StatusCode, text)
					return
				}
			}
		})
	}
	wg.Wait()
	client := s.Client("").CoreV1().ConfigMaps("default")
	count := func() (n int) {
		for o := (metav1.ListOptions{Limit: 500}); ; {
			list := must.Get(client.List(t.Context(), o))(t)
			n += len(list.Items)
			if o.Continue = list.Continue; o.Continue == "" {
				return n
			}
		}
	}
	if n := count(); n != objects {
		t.Errorf("%d of %d objects are there", n, objects)
	}
	var memory runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&memory)
	t.Logf("%d objects in %s, %d responses with status 429, %d MB of heap", objects, time.Since(at), refused, memory.HeapAlloc>>20)
	for {
		err := client.DeleteCollection(t.Context(), metav1.DeleteOptions{}, metav1.ListOptions{})
		if err == nil {
			break
		}
		if !apierrors.IsTimeout(err) {
			t.Fatal(err)
		}
	}
	t.Logf("and deleted after %s", time.Since(at))
	if n := count(); n != 0 {
		t.Errorf("%d objects are left", n)
	}
}
