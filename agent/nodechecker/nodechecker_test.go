package nodechecker

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"reflect"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecheck"
)

// inMemory passes requests to a handler.
type inMemory struct{ http.Handler }

func (h inMemory) RoundTrip(r *http.Request) (*http.Response, error) {
	recorder := httptest.NewRecorder()
	h.ServeHTTP(recorder, r)
	return recorder.Result(), nil
}

func TestOnlyTheLeaderCanRequestChecks(t *testing.T) {
	podCIDRs := map[string]string{"healthy": "10.244.1.0/24", "diverted": "10.244.2.0/24", "cut-off": "10.244.3.0/24", "no-socket": "10.244.4.0/24"}
	broken := nodecheck.Result{Outcome: nodecheck.Failed, Cause: "runc is broken"}
	worker := &Checker{
		TestContainer: func(context.Context) nodecheck.Result { return broken },
		GetNode: func(name string) *corev1.Node {
			if podCIDRs[name] == "" {
				return nil
			}
			return &corev1.Node{
				ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{api.AddressAnnotation: "192.0.2.1:7420"}},
				Spec:       corev1.NodeSpec{PodCIDR: podCIDRs[name]},
			}
		},
		Responds: func(_ context.Context, to netip.AddrPort) (bool, error) {
			switch to.String() {
			case "10.244.1.1:8472", "10.244.2.1:7420":
				return true, nil
			case "10.244.4.1:8472":
				return false, syscall.EMFILE
			}
			return false, nil
		},
	}
	caller := &Checker{Log: slog.New(slog.DiscardHandler), Transport: func(string) (*http.Transport, error) {
		transport := &http.Transport{Protocols: new(http.Protocols)} // without HTTP/2, which would register https
		transport.Protocols.SetHTTP1(true)
		transport.RegisterProtocol("https", inMemory{worker.Serve(http.NotFoundHandler())})
		return transport, nil
	}}
	requests := map[string]nodecheck.Request{"worker": {TestContainer: true, Probe: []string{"healthy", "diverted", "cut-off", "no-socket", "deleted"}}}
	for leads, want := range map[bool]nodecheck.Response{
		false: {},
		true: {TestContainer: broken, Probes: map[string]nodecheck.Outcome{
			"healthy": nodecheck.Passed, "diverted": nodecheck.Passed, "cut-off": nodecheck.Failed,
			"no-socket": nodecheck.Inconclusive, "deleted": nodecheck.Inconclusive,
		}},
	} {
		worker.FromLeader = func(*http.Request) bool { return leads }
		if got := caller.Check(t.Context(), requests)["worker"]; !reflect.DeepEqual(got, want) {
			t.Errorf("from the leader: %t: got %+v, want %+v", leads, got, want)
		}
	}
}

func TestOnlyABrokenRuntimeFailsTheTest(t *testing.T) {
	for name, test := range map[string]struct {
		takes                  time.Duration
		outcome                nodecheck.Outcome
		starved                bool
		wantFailed, wantPassed int // of 12 requests
	}{
		"a quick error":               {takes: time.Second, outcome: nodecheck.Failed, wantFailed: 12},
		"a quick error while starved": {takes: time.Second, outcome: nodecheck.Failed, starved: true},
		"ten stalls of the disk":      {takes: 100 * time.Second, outcome: nodecheck.Passed, wantPassed: 1},
		"a hang":                      {takes: time.Hour, wantFailed: 5},
		"a hang while starved":        {takes: time.Hour, starved: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &Checker{Node: "n1", TestContainer: func(context.Context) nodecheck.Result {
				time.Sleep(test.takes)
				return nodecheck.Result{Outcome: test.outcome}
			}}
			if test.starved {
				began := time.Now()
				c.CPUWait = func() time.Duration { return time.Since(began) }
			}
			got := map[nodecheck.Outcome]int{}
			for range 12 {
				got[c.Check(t.Context(), map[string]nodecheck.Request{"n1": {TestContainer: true}})["n1"].TestContainer.Outcome]++
			}
			if got[nodecheck.Failed] != test.wantFailed || got[nodecheck.Passed] != test.wantPassed {
				t.Errorf("%s: got %v, want %d failed and %d passed", name, got, test.wantFailed, test.wantPassed)
			}
			time.Sleep(test.takes) // until the last start has ended
		})
	}
}
