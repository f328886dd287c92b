package nodechecker

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"reflect"
	"sync/atomic"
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

func TestASlowTestFailsUnlessStarvedAndItsLateResultCounts(t *testing.T) {
	for starved, whileSlow := range map[bool]nodecheck.Outcome{false: nodecheck.Failed, true: nodecheck.Inconclusive} {
		synctest.Test(t, func(t *testing.T) {
			var starts atomic.Int32
			c := &Checker{Node: "n1", TestContainer: func(context.Context) nodecheck.Result {
				starts.Add(1)
				time.Sleep(testWait + time.Second)
				return nodecheck.Result{Outcome: nodecheck.Passed}
			}}
			if starved {
				began := time.Now()
				c.CPUWait = func() time.Duration { return time.Since(began) }
			}
			for _, want := range []nodecheck.Outcome{whileSlow, nodecheck.Passed} {
				got := c.Check(t.Context(), map[string]nodecheck.Request{"n1": {TestContainer: true}})["n1"].TestContainer
				if got.Outcome != want || starts.Load() != 1 {
					t.Errorf("starved: %t: got %q after %d starts, want %q after one", starved, got.Outcome, starts.Load(), want)
				}
				time.Sleep(testWait)
			}
		})
	}
}
