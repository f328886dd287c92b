package reasons_test

import (
	"context"
	"errors"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// The controller is a worker (harm_test.go) that connects to the API server, and keeps sending a forbidden request.
func TestAControllerWhoseRequestsAreAllForbidden(t *testing.T) {
	type controller struct {
		site
		observed []*messages.Observation
		err      error
	}
	expose := func(c *controller, portName string) {
		c.svc.Spec.Ports[0].Name, c.slice.Ports[0].Name = portName, &portName
		c.objects = append(c.objects, c.svc, c.slice)
		c.activity["web"].Listeners = []*messages.PodListener{{Address: "[::]:8080"}}
	}
	for name, c := range map[string]struct {
		change   func(*controller)
		severity messages.Severity
	}{
		"for a minute":               {func(*controller) {}, rule.Warning},
		"with a Service for metrics": {func(c *controller) { expose(c, "http-metrics") }, rule.Warning},
		"with another Service":       {func(c *controller) { expose(c, "http") }, rule.Info},
		"with a Service, but no listener": {func(c *controller) {
			expose(c, "http")
			c.activity["web"].Listeners = nil
		}, rule.Warning},
		"briefly": {func(c *controller) { c.observed[0].Reason.Details = nil }, rule.Info},
		"except for one": {func(c *controller) {
			c.observed = append(c.observed, why.Observation(view.AllowedRequestsKey(c.app.UID), "", &messages.Reason{}))
		}, rule.Info},
		"beside other work":        {func(c *controller) { c.dial(c.app, "db.test", "192.0.2.1:5432", graph.Established, time.Now()) }, rule.Info},
		"with unknown connections": {func(c *controller) { c.activity["web"].Incomplete = true }, rule.Info},
		"as far as is known":       {func(c *controller) { c.err = errors.New("timed out") }, rule.Info},
	} {
		t.Run(name, func(t *testing.T) {
			s := &controller{site: newWorker()}
			s.objects = append(s.objects, &corev1.Service{ObjectMeta: meta("default", "kubernetes"), Spec: corev1.ServiceSpec{ClusterIPs: []string{"10.96.0.1"}}})
			s.dial(s.app, "", "10.96.0.1:443", graph.Established, time.Now())
			denial := why.As(catalog.KeepsTrying, why.Warn(why.Waiting(catalog.APIRequestsForbidden, "is forbidden to list pods")))
			s.observed = []*messages.Observation{why.Observation(api.KeyOf(s.app), s.app.UID, why.Of("its app", denial))}
			s.observer = func(context.Context) ([]*messages.Observation, error) { return s.observed, s.err }
			c.change(s)
			s.expectEverywhere(t, s.set, c.severity, catalog.APIRequestsForbidden)
			r := s.expectEverywhere(t, s.app, c.severity, catalog.APIRequestsForbidden)
			if isIncomplete := len(r.Gaps) > 0; isIncomplete != (s.err != nil) {
				t.Errorf("got the gaps %q after the error %v", r.Gaps, s.err)
			}
		})
	}
}
