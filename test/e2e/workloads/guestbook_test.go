//go:build integration

package workloads_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

// TestTheGuestbook runs examples/guestbook, a web app with a Redis leader and two followers. An entry must reach
// the followers, appear escaped in a browser, and survive a restart of the leader's container.
func TestTheGuestbook(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	h.Troupe("apply", "-k", repo.Path("examples/guestbook"))
	for _, d := range []string{"book-leader", "book-followers", "guestbook"} {
		h.Troupe("rollout", "status", "deployment", d, "--timeout=3m")
	}
	service, err := h.Client().CoreV1().Services(h.Namespace).Get(t.Context(), "guestbook", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	page := "http://" + service.Spec.ClusterIP + "/"

	e2e.WaitHTTP(t, h, page+"entries")
	const entry = "Signed & <b>delivered</b>"
	r, err := h.HTTP().Post(page+"entries", "text/plain", strings.NewReader(entry))
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
	if r.StatusCode != http.StatusNoContent {
		t.Fatalf("posting an entry returned %s, want 204", r.Status)
	}
	followers, err := h.Client().CoreV1().Pods(h.Namespace).List(t.Context(), metav1.ListOptions{LabelSelector: "part=follower"})
	if err != nil || len(followers.Items) != 2 {
		t.Fatalf("%d followers: %v", len(followers.Items), err)
	}
	for _, f := range followers.Items {
		lab.Eventually(t, e2e.Timeout, "follower "+f.Name+" has the entry", func() error {
			if out := h.Troupe("exec", f.Name, "--", "redis-cli", "LRANGE", "entries", "0", "-1"); !strings.Contains(out, entry) {
				return fmt.Errorf("%s", out)
			}
			return nil
		})
	}
	if body := e2e.WaitHTTP(t, h, page+"entries"); !strings.Contains(body, "delivered") {
		t.Errorf("the new entry is missing: %s", body)
	}

	// A browser, on the node itself, reads the page and runs its script.
	shown := h.Exec("chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run",
		"--disable-background-networking", "--disable-component-update", "--disable-sync",
		"--user-data-dir="+t.TempDir(), "--virtual-time-budget=10000", "--dump-dom", page)
	if !strings.Contains(shown, "<h1>Guestbook</h1>") || !strings.Contains(shown, "<li>Signed &amp; &lt;b&gt;delivered&lt;/b&gt;</li>") {
		t.Errorf("the browser shows:\n%s", shown)
	}

	h.TryTroupe("", "exec", "deploy/book-leader", "--", "sh", "-c", "kill 1") // the exec can be killed when the container exits
	lab.Eventually(t, e2e.Timeout, "the leader is back with its entries", func() error {
		if n := h.Troupe("get", "pods", "-l", "part=leader", "-o", "jsonpath={.items[*].status.containerStatuses[0].restartCount}"); n != "1" {
			return fmt.Errorf("%s restarts", n)
		}
		out, stderr, code := h.TryTroupe("", "exec", "deploy/book-leader", "--", "redis-cli", "LRANGE", "entries", "0", "-1")
		if code != 0 || !strings.Contains(out, entry) {
			return fmt.Errorf("%s%s", out, stderr)
		}
		return nil
	})
}
