package reasons_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/messages"
)

// These tests check that a defect is a problem only if it harms a client or stops an app's work. outcome_test.go
// describes newSite and expectEverywhere.

func TestABrokenServiceIsAHintUntilAClientTriesIt(t *testing.T) {
	for code, breakService := range map[string]func(site){
		catalog.NotListening: func(s site) { s.slice.Ports[0].Port = new(int32(9090)) },
		catalog.TargetPortMissing: func(s site) {
			s.slice.Ports = nil
			s.says[api.KeyOf(s.svc)] = why.Stuck(catalog.TargetPortMissing, "has a problem")
		},
	} {
		t.Run(code, func(t *testing.T) {
			s := newSite()
			s.ingress.Spec.DefaultBackend = nil
			s.activity["web"] = &messages.PodActivity{}
			breakService(s)
			s.expectEverywhere(t, s.svc, rule.Info, code)
			s.svc.Spec.Type = corev1.ServiceTypeNodePort // its clients are not recorded
			s.expectEverywhere(t, s.svc, rule.Error, code)
			s.svc.Spec.Type = corev1.ServiceTypeClusterIP
			s.dial(s.pod("client"), "web", "10.96.0.9:80", graph.Refused, time.Now())
			s.expectEverywhere(t, s.svc, rule.Error, code)
		})
	}
}

func TestABrokenServiceWithUnknownClientsIsAProblem(t *testing.T) {
	for name, addClients := range map[string]func(site){
		"without a record":          func(s site) { s.pod("client") },
		"with an incomplete record": func(s site) { s.activity[s.pod("client").Name] = &messages.PodActivity{Incomplete: true} },
		"too many to check": func(s site) {
			for i := range 20 {
				s.activity[s.pod(fmt.Sprint("client", i)).Name] = &messages.PodActivity{}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite()
			s.ingress.Spec.DefaultBackend = nil
			s.activity["web"] = &messages.PodActivity{}
			s.slice.Ports[0].Port = new(int32(9090))
			addClients(s)
			s.expectEverywhere(t, s.svc, rule.Error, catalog.NotListening)
		})
	}
}

func TestASlowFirstStartWithoutAProbe(t *testing.T) {
	for name, c := range map[string]struct {
		change   func(site)
		severity messages.Severity
		code     string
	}{
		"without requests":      {func(site) {}, rule.Info, catalog.NotListening},
		"with refused requests": {site.refuseRequests, rule.Warning, catalog.BackendRefused},
		"for too long":          {func(s site) { s.startedMinutesAgo(6) }, rule.Error, catalog.NotListening},
		"with another open port": {func(s site) {
			s.portsClosed = false
			s.slice.Ports[0].Port = new(int32(9090))
		}, rule.Error, catalog.NotListening},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite()
			s.portsClosed = true
			s.startedMinutesAgo(3)
			c.change(s)
			s.expectEverywhere(t, s.ingress, c.severity, c.code)
		})
	}
}

func (s site) startedMinutesAgo(minutes int) {
	s.app.Status.ContainerStatuses[0].State.Running.StartedAt = minutesAgo(minutes)
}

func (s site) refuseRequests() {
	r := why.Relate(why.Of("path /", why.Stuck(catalog.BackendRefused, "fails")), api.KeyOf(s.svc))
	r.Details.Requests = &messages.FailedRequests{Endpoint: s.app.Status.PodIP + ":8080", Failed: 1, Total: 1}
	s.observer = func(context.Context) ([]*messages.Observation, error) {
		return []*messages.Observation{why.Observation(api.KeyOf(s.ingress), "", r)}, nil
	}
}

// newWorker returns a site without its Ingress and Service.
func newWorker() site {
	s := newSite()
	s.objects = []api.Object{s.objects[0], s.set, s.app}
	s.app.Spec.RestartPolicy = corev1.RestartPolicyAlways
	return s
}

func TestAWorkerWhoseConnectionsAllFail(t *testing.T) {
	for name, c := range map[string]struct {
		change   func(site)
		severity messages.Severity
	}{
		"for minutes":               {func(site) {}, rule.Warning},
		"at its start":              {func(s site) { s.startedMinutesAgo(0) }, rule.Info},
		"except for one":            {func(s site) { s.dial(s.app, "db.test", "192.0.2.1:5432", graph.Established, time.Now()) }, rule.Info},
		"behind a Service":          {func(s site) { s.objects = append(s.objects, s.svc, s.slice) }, rule.Info},
		"to a built-in destination": {func(s site) { s.activity["web"].Connections[0].Host = "updates.example.test" }, rule.Info},
		"in an incomplete record":   {func(s site) { s.activity["web"].Incomplete = true }, rule.Info},
	} {
		t.Run(name, func(t *testing.T) {
			s := newWorker()
			s.dial(s.app, "queue", "", graph.NameNotFound, time.Now())
			c.change(s)
			s.expectEverywhere(t, s.set, c.severity, catalog.NameNotResolved)
			s.expectEverywhere(t, s.app, c.severity, catalog.NameNotResolved)
		})
	}
}

func TestAWorkerAndItsBrokenQueueAreOneProblem(t *testing.T) {
	s := newWorker()
	s.service("queue", 9090)
	s.dial(s.app, "queue", "10.96.0.9:80", graph.Refused, time.Now())
	found := checkProblems(t, s.serve(t)).Problems
	if len(found) != 1 || found[0].Object.Name != "queue" || len(found[0].Affected) != 1 {
		t.Errorf("got %+v, want only the queue, which affects the worker", found)
	}
}

// The queue seems unused, because only its own namespace is searched for clients.
func TestAWorkerReportsABrokenQueueInAnotherNamespace(t *testing.T) {
	s := newWorker()
	ofWorker := len(s.objects)
	s.service("queue", 9090)
	for _, o := range s.objects[ofWorker:] {
		o.SetNamespace("shared")
	}
	s.activity["queue"] = &messages.PodActivity{}
	s.dial(s.app, "queue.shared", "10.96.0.9:80", graph.Refused, time.Now())
	if found := checkProblems(t, s.serve(t)).Problems; len(found) != 1 || found[0].Severity != rule.Warning {
		t.Errorf("got %+v, want one warning", found)
	}
}

func TestAdviceStaysInTheAppsNamespace(t *testing.T) {
	w := newWatched()
	w.objects = append(w.objects, &corev1.Service{ObjectMeta: meta("production", "db")})
	p := w.pod("app")
	w.dial(p, "db", "", graph.NameNotFound, time.Now())
	w.expectAdvice(t, p, "production", false)
	w.workload("db", why.Done("is ready"))
	w.expectAdvice(t, p, "create one for replica set db", true)
}
