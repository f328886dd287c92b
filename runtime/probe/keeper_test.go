package probe

import (
	"context"
	"errors"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	kubeprobe "k8s.io/kubernetes/pkg/probe"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

func TestTimeoutHasNoResultWhileTheKeeperHangs(t *testing.T) {
	for _, c := range []struct {
		name                   string
		kind                   pod.ProbeKind
		keeperHangs, refused   bool
		wantPing, wantNoResult bool
	}{
		{name: "liveness", kind: pod.Liveness, keeperHangs: true, wantPing: true, wantNoResult: true},
		{name: "startup", kind: pod.Startup, keeperHangs: true, wantPing: true, wantNoResult: true},
		{name: "readiness", kind: pod.Readiness, keeperHangs: true},
		{name: "refused connection", kind: pod.Liveness, keeperHangs: true, refused: true},
		{name: "working keeper", kind: pod.Liveness, wantPing: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			pinged := false
			p := NewWithKeeper(nil, func(ctx context.Context) error {
				pinged = true
				if c.keeperHangs {
					<-ctx.Done()
				}
				return ctx.Err()
			})
			p.http.DialContext = func(context.Context, string, string) (net.Conn, error) {
				if c.refused {
					return nil, syscall.ECONNREFUSED
				}
				unread, _ := net.Pipe()
				return unread, nil
			}
			to := target(&net.TCPAddr{IP: net.IPv6loopback, Port: 80})
			spec := corev1.Probe{TimeoutSeconds: 1}
			spec.HTTPGet = &corev1.HTTPGetAction{Port: intstr.FromString("web"), Scheme: corev1.URISchemeHTTP}
			to.Container.LivenessProbe = spec.DeepCopy()
			to.Container.StartupProbe = spec.DeepCopy()
			to.Container.ReadinessProbe = spec.DeepCopy()

			a := p.Probe(t.Context(), to, pod.ProbeOf(to.Container, c.kind))
			if !c.wantNoResult {
				expect(t, c.name, a, pod.Failed, "")
			} else if !errors.Is(a.Err, container.ErrGone) {
				t.Errorf("%s: %+v, want no result", c.name, a)
			}
			if pinged != c.wantPing {
				t.Errorf("%s: pinged the keeper: %t, want %t", c.name, pinged, c.wantPing)
			}
		})
	}
}

func TestTimeoutHasNoResultJustAfterTheKeeperHasHung(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resumed := time.Now().Add(time.Second)
		p := NewWithKeeper(nil, func(ctx context.Context) error {
			select {
			case <-time.After(time.Until(resumed)):
			case <-ctx.Done():
			}
			return ctx.Err()
		})
		p.tcp = failingTCP("i/o timeout")
		to := target(nil)
		to.Container.LivenessProbe = &corev1.Probe{ProbeHandler: corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{Port: intstr.FromInt32(80)}}}
		for _, when := range []string{"a second before the keeper resumes", "one period later"} {
			if a := p.Probe(t.Context(), to, to.Container.LivenessProbe); !errors.Is(a.Err, container.ErrGone) {
				t.Errorf("%s: %+v, want no result", when, a)
			}
			time.Sleep(10 * time.Second)
		}
		expect(t, "two periods later", p.Probe(t.Context(), to, to.Container.LivenessProbe), pod.Failed, "")
	})
}

// failingTCP is a TCP prober that fails with a fixed output.
type failingTCP string

func (f failingTCP) Probe(string, int, time.Duration) (kubeprobe.Result, string, error) {
	return kubeprobe.Failure, string(f), nil
}

func TestClosedGRPCPortCountsWhileTheKeeperHangs(t *testing.T) {
	p := NewWithKeeper(nil, func(context.Context) error { return context.DeadlineExceeded })
	to := target(nil)
	to.Container.LivenessProbe = &corev1.Probe{ProbeHandler: corev1.ProbeHandler{GRPC: &corev1.GRPCAction{Port: 80}}}
	timeout := pod.Answer{Outcome: pod.Failed, Output: "timeout: failed to connect service"}
	for output, want := range map[failingTCP]bool{"connection refused": false, "i/o timeout": true} {
		p.tcp = output
		if got := p.checkOutput(t.Context(), to, to.Container.LivenessProbe, timeout) != nil; got != want {
			t.Errorf("%s: blocked by the keeper: %t, want %t", output, got, want)
		}
	}
}

func TestFailureRestartsNoContainerWhoseOutputIsBlocked(t *testing.T) {
	to := target(nil)
	spec := corev1.Probe{ProbeHandler: corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{Port: intstr.FromInt32(80)}}}
	to.Container.LivenessProbe, to.Container.StartupProbe, to.Container.ReadinessProbe = spec.DeepCopy(), spec.DeepCopy(), spec.DeepCopy()
	for _, blocked := range []string{to.ID, "another"} {
		p := NewWithOutputCheck(nil, func(_ context.Context, id string) (bool, error) { return id == blocked, nil })
		p.tcp = failingTCP("i/o timeout")
		for _, kind := range []pod.ProbeKind{pod.Liveness, pod.Startup, pod.Readiness} {
			a := p.Probe(t.Context(), to, pod.ProbeOf(to.Container, kind))
			if blocked != to.ID || kind == pod.Readiness {
				expect(t, string(kind), a, pod.Failed, "")
			} else if !errors.Is(a.Err, container.ErrGone) {
				t.Errorf("%s: %+v, want no result", kind, a)
			}
		}
	}
}

func TestBlockedOutputExcusesOnlyWhatMayBeATimeout(t *testing.T) {
	web := corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{}}
	for cause, pingErr := range map[error]error{diskStallError{}: nil, errKeeperUnresponsive: context.DeadlineExceeded} {
		p := NewWithOutputCheck(nil, func(context.Context, string) (bool, error) { return pingErr == nil, pingErr })
		for output, c := range map[string]struct {
			handler corev1.ProbeHandler
			want    error
		}{
			"HTTP probe failed with statuscode: 500": {web, nil},
			"connection refused":                     {web, nil},
			"context deadline exceeded":              {web, cause},
			"curl: (28)":                             {corev1.ProbeHandler{Exec: &corev1.ExecAction{}}, cause},
		} {
			to := target(nil)
			to.Container.LivenessProbe = &corev1.Probe{ProbeHandler: c.handler}
			got := p.checkOutput(t.Context(), to, to.Container.LivenessProbe, pod.Answer{Outcome: pod.Failed, Output: output})
			if !errors.Is(got, c.want) {
				t.Errorf("%s: got %v, want %v", output, got, c.want)
			}
		}
	}
}
