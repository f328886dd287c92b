package e2e_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/lab"
)

// web is a Deployment of n servers and its Service, both named web. Told to
// end, a server takes what its kernel has accepted for it already, as every
// server must: a connection that waits for accept(2) ends with its listener.
func web(n int, image string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: %d
  selector: {matchLabels: {app: web}}
  strategy: {rollingUpdate: {maxUnavailable: 1, maxSurge: 1}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: c
        image: %q
        imagePullPolicy: IfNotPresent
        args: [serve, --grace, 1500ms]
        ports: [{name: http, containerPort: 8080}]
        readinessProbe: {httpGet: {path: /, port: http}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: http}]
`, n, image)
}

// lingering has the pods of web serve longer after their signal: a pod waits for the rules of its
// own machine, and those of a busy other one may be late.
func lingering(web string) string { return strings.Replace(web, "1500ms", "6s", 1) }

// serve starts web and returns the address of its Service once it answers.
func serve(t *testing.T, h *lab.Host, n int) string {
	t.Helper()
	h.TroupeIn(web(n, "troupe-test"), "apply", "-f", "-")
	h.Troupe("rollout", "status", "deployment", "web", "--timeout=3m")
	s, err := h.Client().CoreV1().Services("default").Get(t.Context(), "web", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	url := "http://" + s.Spec.ClusterIP + "/"
	answers(t, h, url)
	return url
}

// requests ask a service, each over a connection of its own, until they are
// told to end.
type requests struct {
	stop context.CancelFunc
	done sync.WaitGroup

	mu     sync.Mutex
	by     map[string]int // the host that answered → how often
	failed []error
}

const (
	askers   = 3
	askEvery = 5 * time.Millisecond
	askMost  = 50_000 // requests of one asker
)

func ask(t *testing.T, h *lab.Host, url string) *requests {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	r := &requests{stop: cancel, by: map[string]int{}}
	t.Cleanup(func() { r.end() })
	for range askers {
		r.done.Go(func() {
			tick := time.NewTicker(askEvery)
			defer tick.Stop()
			for range askMost {
				select {
				case <-ctx.Done():
					return
				case <-tick.C:
				}
				host, err := whoAnswers(h, url)
				r.mu.Lock()
				if err != nil {
					r.failed = append(r.failed, fmt.Errorf("%s: %w", time.Now().Format(time.StampMilli), err))
				} else {
					r.by[host]++
				}
				r.mu.Unlock()
			}
		})
	}
	return r
}

// end stops the requests and returns who answered how often, and what failed.
func (r *requests) end() (map[string]int, []error) {
	r.stop()
	r.done.Wait()
	return r.by, r.failed
}

// answered is how many requests were answered until now.
func (r *requests) answered() (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, k := range r.by {
		n += k
	}
	return n
}

// goOn returns when at least n more requests have been answered.
func (r *requests) goOn(t *testing.T, n int) {
	t.Helper()
	from := r.answered()
	lab.Eventually(t, patience, "requests go on", func() error {
		if got := r.answered() - from; got < n {
			return fmt.Errorf("%d answered", got)
		}
		return nil
	})
}

// none fails the test if a request failed.
func (r *requests) none(t *testing.T) {
	t.Helper()
	by, failed := r.end()
	if len(failed) > 0 {
		t.Errorf("%d requests failed beside %v: the first: %v; the last: %v", len(failed), by, failed[0], failed[len(failed)-1])
	}
	t.Logf("answered: %v", by)
}

// whoAnswers is the name of the pod behind url that answered.
func whoAnswers(h *lab.Host, url string) (string, error) {
	resp, err := h.HTTP().Get(url)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return "", err
	}
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s", resp.Status, body)
	}
	for s := bufio.NewScanner(strings.NewReader(string(body))); s.Scan(); {
		if host, ok := strings.CutPrefix(s.Text(), "host: "); ok {
			return host, nil
		}
	}
	return "", fmt.Errorf("a page of somebody else: %s", body)
}

// inTurn waits until the machine's connections go to that many pods, twice to each.
func inTurn(t *testing.T, h *lab.Host, url string, pods int) {
	t.Helper()
	lab.Eventually(t, patience, h.Name+" reaches all in turn", func() error {
		by := map[string]int{}
		for range 2 * pods {
			host, err := whoAnswers(h, url)
			if err != nil {
				return err
			}
			by[host]++
		}
		for _, n := range by {
			if n != 2 || len(by) != pods {
				return fmt.Errorf("%v", by)
			}
		}
		return nil
	})
}

func TestConnectionsGoToEachPodInTurn(t *testing.T) {
	t.Parallel()
	h := start(t, "troupe-test", "busybox")
	url := serve(t, h, 3)
	inTurn(t, h, url, 3) // from now on nothing changes
	by := map[string]int{}
	for range 300 {
		host, err := whoAnswers(h, url)
		if err != nil {
			t.Fatal(err)
		}
		by[host]++
	}
	if got := slices.Collect(maps.Values(by)); !slices.Equal(got, []int{100, 100, 100}) {
		t.Errorf("300 connections from the machine went to %v", by)
	}

	// The same from a pod, by the service's name.
	h.TroupeIn(pod("client", "busybox", []string{"sleep", "1000"}), "apply", "-f", "-")
	waitPod(t, h, "client", "is ready", isReady)
	out := h.Troupe("exec", "client", "--", "sh", "-c", "for i in $(seq 30); do wget -q -O - http://web/; done")
	by = map[string]int{}
	for s := bufio.NewScanner(strings.NewReader(out)); s.Scan(); {
		if host, ok := strings.CutPrefix(s.Text(), "host: "); ok {
			by[host]++
		}
	}
	if got := slices.Collect(maps.Values(by)); !slices.Equal(got, []int{10, 10, 10}) {
		t.Errorf("30 connections from a pod went to %v", by)
	}
}

func TestARolloutLosesNothing(t *testing.T) {
	t.Parallel()
	h := start(t, "troupe-test")
	url := serve(t, h, 3)
	r := ask(t, h, url)
	r.goOn(t, 50)
	rollout := func(args ...string) {
		t.Helper()
		h.Troupe(args...)
		h.Troupe("rollout", "status", "deployment", "web", "--timeout=3m")
		r.goOn(t, 50)
	}
	rollout("set", "image", "deployment/web", "c=troupe-test:1")
	rollout("rollout", "undo", "deployment", "web")
	rollout("scale", "deployment", "web", "--replicas=6")
	h.Troupe("set", "env", "deployment/web", "ROUND=2") // and scaled in the midst of it
	rollout("scale", "deployment", "web", "--replicas=2")
	rollout("delete", "pod", waitReady(t, h, "web", 2)[0].Name, "--wait=false") // all at once would leave nobody

	// An image that does not exist stops at its budget, and takes nobody away.
	h.Troupe("set", "image", "deployment/web", "c=none.invalid/none:1")
	lab.Eventually(t, patience, "the broken image is seen", func() error {
		if out := h.Troupe("get", "pods", "-l", "app=web"); !strings.Contains(out, "ImagePullBackOff") && !strings.Contains(out, "ErrImagePull") {
			return fmt.Errorf("%s", out)
		}
		return nil
	})
	r.goOn(t, 100)
	rollout("rollout", "undo", "deployment", "web")
	r.none(t)
}

func TestForwardingGoesOnWhateverFails(t *testing.T) {
	t.Parallel()
	h := start(t, "troupe-test")
	url := serve(t, h, 3)
	r := ask(t, h, url)
	r.goOn(t, 50)
	for _, actor := range []string{
		"control/controllers/services/default.web", "control/controllers/services", "node/proxy/default.web", "node/proxy", "node/resolver",
	} {
		h.Troupe("actors", "restart", actor)
		r.goOn(t, 50)
	}
	h.Kill()
	r.goOn(t, 50) // with no agent at all
	h.Up()
	h.Troupe("scale", "deployment", "web", "--replicas=4")
	h.Troupe("rollout", "status", "deployment", "web", "--timeout=3m")
	lab.Eventually(t, patience, "the pod that came after the agent was killed is asked", func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if len(r.by) != 4 {
			return fmt.Errorf("%v", r.by)
		}
		return nil
	})
	r.none(t)
}
