//go:build integration

package stress_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// Garbage, unfinished requests and unread responses on the API socket must neither crash the agent nor block other
// clients.
func TestClientsThatMisbehave(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test")
	// checkOtherPods verifies that two HTTP server pods, started here, still respond and have not restarted.
	checkOtherPods := e2e.StartCanary(t, h)
	agent := h.PID()
	open := func() net.Conn {
		c, err := h.Dial(t.Context(), "unix", h.Socket)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	noise := make([]byte, 1<<20)
	_, _ = rand.NewChaCha8([32]byte{3}).Read(noise)
	for _, garbage := range []string{string(noise), "GET / HTTP/1.1\r\n", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + string(noise), "POST /api/v1/namespaces HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{", strings.Repeat("GET / HTTP/1.1\r\nHost: x\r\n\r\n", 10_000)} {
		for range 10 {
			_, _ = io.WriteString(withShortDeadline(open()), garbage) // and stays open
		}
	}
	for range 300 { // watches whose events are never read
		fmt.Fprintf(open(), "GET /api/v1/pods?watch=1 HTTP/1.1\r\nHost: x\r\n\r\n")
		fmt.Fprintf(open(), "GET /api/v1/namespaces/default/pods HTTP/1.1\r\nHost: x\r\n\r\n")
	}
	checkOtherPods(t)
	h.TroupeIn(e2e.RCManifest("more", 2, "troupe-test"), "apply", "-f", "-")
	e2e.WaitReady(t, h, "more", 2)
	if h.PID() != agent {
		t.Error("the agent has restarted")
	}
}

// withShortDeadline sets a short deadline on c.
func withShortDeadline(c net.Conn) net.Conn {
	_ = c.SetDeadline(time.Now().Add(100 * time.Millisecond))
	return c
}

// The bomb's processes sleep, so that they leave the pod's limited CPU time for forking. While the bomb is at its PID
// limit, other pods must run and start, and both a deletion and "troupe down" must stop it.
func TestAForkBomb(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{Containerd: lab.StartContainerd(t), Flags: []string{"--pod-pids-limit", "1000"}}, "troupe-test", "busybox")
	checkOtherPods := e2e.StartCanary(t, h)
	bomb := strings.Replace(e2e.PodManifest("bomb", "busybox", nil), "args: []", `command: [sh, -c, "b() { while :; do sleep 1000 & done; }; b & b & b & b & while :; do sleep 1; done"], resources: {limits: {cpu: 500m, memory: 1Gi}}`, 1)
	explode := func() {
		t.Helper()
		before := refusedForks(h)
		h.TroupeIn(bomb, "apply", "-f", "-")
		lab.Eventually(t, e2e.Timeout, "the pod is at its limit of processes", func() error {
			if refusedForks(h) == before {
				return errors.New("no fork was refused yet")
			}
			return nil
		})
	}
	explode()
	checkOtherPods(t)
	h.TroupeIn(e2e.RCManifest("more", 1, "troupe-test"), "apply", "-f", "-")
	e2e.WaitReady(t, h, "more", 1)
	h.Troupe("delete", "pod", "bomb") // waits
	checkOtherPods(t)
	explode()
	h.Troupe("down", "--grace", "1s")
}

// refusedForks counts the forks that the PID limit has denied to the node's pods.
func refusedForks(h *lab.Host) (n int) {
	for _, root := range []string{filepath.Join("/sys/fs/cgroup/pids", h.Cgroup), filepath.Join("/sys/fs/cgroup", h.Cgroup)} {
		_ = filepath.WalkDir(root, func(path string, e os.DirEntry, err error) error {
			if err != nil || e.Name() != "pids.events" {
				return nil // cgroups come and go
			}
			var refused int
			if b, err := os.ReadFile(path); err == nil {
				_, _ = fmt.Sscanf(string(b), "max %d", &refused)
			}
			n += refused
			return nil
		})
	}
	return n
}

// A namespace is deleted while 20 clients keep creating objects in it. The deletion must finish and leave no
// object.
func TestNamespaceUnderLoad(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test")
	checkOtherPods := e2e.StartCanary(t, h)
	h.Troupe("create", "namespace", "busy")
	h.TroupeIn(e2e.RCManifest("web", 3, "troupe-test"), "apply", "-n", "busy", "-f", "-")
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	var mu sync.Mutex
	outcomes := map[string]int{}
	for w := range 20 {
		wg.Go(func() {
			client := h.Client().CoreV1().ConfigMaps("busy")
			for i := 0; ctx.Err() == nil; i++ {
				_, err := client.Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("m-%d-%d", w, i)}}, metav1.CreateOptions{})
				what := "written"
				switch {
				case err == nil:
				case ctx.Err() != nil:
					return
				case apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause):
					what = "terminating"
				case apierrors.IsNotFound(err):
					what = "gone"
				default:
					what = err.Error()
				}
				mu.Lock()
				outcomes[what]++
				mu.Unlock()
			}
		})
	}
	sawOutcome := func(what string) func() error {
		return func() error {
			mu.Lock()
			defer mu.Unlock()
			if outcomes[what] == 0 {
				return fmt.Errorf("%v", outcomes)
			}
			return nil
		}
	}
	lab.Eventually(t, e2e.Timeout, "objects are written", sawOutcome("written"))
	h.Troupe("delete", "namespace", "busy") // waits until it is gone
	lab.Eventually(t, e2e.Timeout, "the writers get NotFound", sawOutcome("gone"))
	stop()
	wg.Wait()
	for what := range outcomes {
		if what != "written" && what != "terminating" && what != "gone" {
			t.Errorf("a writer got an unexpected error: %s", what)
		}
	}
	t.Logf("outcomes of the writes: %v", outcomes)
	if out := h.Troupe("get", "all,configmaps,events", "-A", "-o", "name", "--field-selector", "metadata.namespace=busy"); strings.TrimSpace(out) != "" {
		t.Errorf("objects remain in the deleted namespace: %s", out)
	}
	checkOtherPods(t)
}
