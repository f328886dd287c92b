package server_test

import (
	"net/http"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// The proxy reports how long a Tracked backend has had no request, so that its workload can be scaled to zero. The
// time is 0 while any request is in flight. p.route (fixture_test.go) sends all requests to the backend "web", which is
// not Tracked at first.
func TestIdleTimeOfATrackedBackend(t *testing.T) {
	p := startProxy(t)
	entered, leave := make(chan struct{}), make(chan struct{})
	_, slow := backend(t, func(http.ResponseWriter, *http.Request) {
		close(entered)
		<-leave
	})
	track := func(endpoints ...table.Endpoint) {
		p.apply(table.Update{Backends: map[string]*table.Backend{"web": {Endpoints: endpoints, Tracked: true}}})
	}
	p.route(table.Rule{}, slow)
	track(slow)
	if idle := p.Stats().Idle; len(idle) > 0 {
		t.Errorf("before the first request: %v; want no idle times", idle)
	}
	response := make(chan string)
	go func() { response <- p.get("http://a/") }()
	<-entered
	track(echoBackend(t))
	if idle, ok := p.Stats().Idle["web"]; !ok || idle != 0 {
		t.Errorf("with a request in flight to a replaced endpoint: idle for %s, listed: %t; want 0s, true", idle, ok)
	}
	close(leave)
	expectText(t, <-response, "200")
	must.Eventually(t, waitTimeout, "the backend is idle", func() bool { return p.Stats().Idle["web"] > 0 })
}

func TestARequestThatIsOlderThanTheTrackingCounts(t *testing.T) {
	p := startProxy(t)
	entered, leave := make(chan struct{}), make(chan struct{})
	_, slow := backend(t, func(http.ResponseWriter, *http.Request) {
		close(entered)
		<-leave
	})
	p.route(table.Rule{}, slow)
	response := make(chan string)
	go func() { response <- p.get("http://a/") }()
	<-entered
	if idle := p.Stats().Idle; len(idle) > 0 {
		t.Errorf("an untracked backend is listed: %v", idle)
	}
	p.apply(table.Update{Backends: map[string]*table.Backend{"web": {Endpoints: []table.Endpoint{slow}, Tracked: true}}})
	if idle, ok := p.Stats().Idle["web"]; !ok || idle != 0 {
		t.Errorf("idle for %s, listed: %t; want 0s, true", idle, ok)
	}
	close(leave)
	expectText(t, <-response, "200")
}
