//go:build integration && long

package ingress_test

import (
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const maxRequests = 50_000 // per client

// load sends requests to every node: GETs on new connections by HTTP, and POSTs on a kept
// connection by HTTPS. The client repeats neither.
type load struct {
	clients   sync.WaitGroup
	stopped   atomic.Bool
	responses atomic.Int64
}

func startLoad(t *testing.T, from *lab.Host, nodes []*lab.Host) *load {
	l := &load{}
	t.Cleanup(l.stop)
	for _, node := range nodes {
		for method, scheme := range map[string]string{http.MethodGet: "http", http.MethodPost: "https"} {
			v := newVisitor(t, from, node, nil)
			v.Transport.(*http.Transport).DisableKeepAlives = method == http.MethodGet
			l.clients.Go(func() {
				for n := 0; n < maxRequests && !l.stopped.Load(); n++ {
					if err := v.expect(method, scheme+"://"+shopHost+"/", map[string]string{http.MethodPost: "body"}[method], "200 OK"); err != nil {
						t.Errorf("%s, node %s: %v", time.Now().Format(time.StampMilli), node.Name, err)
						return
					}
					l.responses.Add(1)
					time.Sleep(10 * time.Millisecond)
				}
			})
		}
	}
	return l
}

func (l *load) stop() {
	l.stopped.Store(true)
	l.clients.Wait()
}

// await returns after some more responses.
func (l *load) await(t *testing.T) {
	t.Helper()
	want := l.responses.Load() + 300
	lab.Eventually(t, e2e.Timeout, "requests succeed", func() error {
		if got := l.responses.Load(); got < want && !t.Failed() {
			return fmt.Errorf("%d of %d responses", got, want)
		}
		return nil
	})
}

// The app exits immediately on SIGTERM and has no preStop hook, so the ingress itself must drain each pod before
// it stops.
func TestNoRequestFailsOnThreeNodes(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 1, 2) // one server and two workers
	server, outside := c.Hosts[0], e2e.NewHost(t, lab.Options{Switch: c.Net})
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	// shop is a Service with three pods. Pods of this image respond with "host: POD". A visitor is an HTTP client on
	// the host outside that connects to one node's ingress (fixture_test.go).
	server.TroupeIn(shop(3), "apply", "-f", "-")
	server.Troupe("create", "ingress", "shop", "--rule="+shopHost+"/*=shop:80,tls", "--annotation=nginx.ingress.kubernetes.io/ssl-redirect=false")
	rolledOut := func(name string) { server.Troupe("rollout", "status", "deployment", name, "--timeout=3m") }
	rolledOut("shop")
	for _, node := range c.Hosts {
		newVisitor(t, outside, node, nil).wait(t, "http://"+shopHost+"/", "200 OK")
	}
	l := startLoad(t, outside, c.Hosts)
	l.await(t)

	t.Log("a rollout")
	server.Troupe("rollout", "restart", "deployment", "shop")
	rolledOut("shop")
	l.await(t)

	t.Log("a restart of each agent during a rollout")
	server.Troupe("rollout", "restart", "deployment", "shop")
	for _, node := range []*lab.Host{c.Hosts[2], c.Hosts[1], server} {
		node.Kill()
		l.await(t)
		node.Up()
	}
	rolledOut("shop")
	l.await(t)

	t.Log("a route change, after which the old backend is deleted")
	server.Troupe("create", "deployment", "green", "--image=troupe-test:1", "--replicas=2")
	server.Troupe("expose", "deployment", "green", "--port=80", "--target-port=8080")
	rolledOut("green")
	for _, pod := range e2e.WaitReady(t, server, "green", 2) {
		e2e.WaitHTTP(t, server, "http://"+pod.Status.PodIP+":8080/")
	}
	server.Troupe("patch", "ingress", "shop", "--type=json", "-p", `[{"op":"replace","path":"/spec/rules/0/http/paths/0/backend/service/name","value":"green"}]`)
	server.Troupe("delete", "deployment", "shop", "--cascade=foreground")
	for _, node := range c.Hosts {
		newVisitor(t, outside, node, nil).wait(t, "http://"+shopHost+"/", "host: green-")
	}
	l.await(t)
	l.stop()
	t.Logf("%d responses", l.responses.Load())
}
