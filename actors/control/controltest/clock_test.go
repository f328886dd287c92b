package controltest_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/internal/wallclock"
)

// A step is a jump of the leader's wall clock, as when NTP corrects it. w.Advance lets time actually elapse.
// Timeouts must follow elapsed time, while certificates must be valid by the wall clock. The certificate helpers are
// in certificates_fixture_test.go.

const farAhead = 400 * 24 * time.Hour

// stepTreeClock steps the control tree's clock, and lets its actors react.
func stepTreeClock(w *controltest.World, step time.Duration) {
	w.Clock.Step(step)
	w.Advance(3 * mailbox.StepCheck)
}

// The cluster's local CA and the certificate for the host shop are created while the clock is far ahead. The first step
// also leaves the year 2000, in which virtual time starts.
func TestClockStepsRenewALocalCertificate(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.Clock.Step(wallclock.Earliest.Sub(w.Clock.Now()) + time.Hour + farAhead)
		w.createIngress("shop", shop)
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM([]byte(w.pair(localCAKey).Chain))
		for _, step := range []time.Duration{-farAhead, farAhead, -3 * time.Hour} {
			stepTreeClock(w.World, step)
			pair := w.pair(tlsKey(shop))
			parsed, err := tls.X509KeyPair([]byte(pair.Chain), []byte(pair.Key))
			if err == nil {
				_, err = parsed.Leaf.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: w.Clock.Now()})
			}
			if err != nil {
				t.Errorf("after a step of %s: %v", step, err)
			}
		}
	})
}

// The fake ACME CA has the correct time, and its certificates last 9 hours. They look expired to a leader whose clock
// is far ahead.
func TestClockCorrectionEndsAnACMEBackoff(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME()
		w.Clock.Step(farAhead)
		w.createIngress("shop", shop)
		w.wantWhy(tlsKey(shop), "check the clocks")
		stepTreeClock(w.World, -farAhead)
		w.wantCertificate(tlsKey(shop), fromACME, shop)
	})
}

// An unused certificate is kept for a day of elapsed time, so the re-created Ingress needs no second order.
func TestClockJumpKeepsAnUnusedCertificate(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME()
		w.remove(w.createIngress("shop", shop))
		stepTreeClock(w.World, farAhead)
		w.changeLeader()
		stepTreeClock(w.World, -farAhead)
		w.createIngress("shop", shop)
		w.wantOrders(1)
	})
}

// An Event expires an hour after its last update.
func TestClockStepsDoNotChangeTheAgeOfEvents(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		for _, step := range []time.Duration{farAhead, -farAhead} {
			w.Create(&corev1.Event{
				ObjectMeta:     metav1.ObjectMeta{Namespace: "default", Name: "e"},
				InvolvedObject: corev1.ObjectReference{Namespace: "default", Kind: "Pod", Name: "p"},
				Reason:         "Test", Type: "Normal", Count: 1, LastTimestamp: metav1.NewTime(w.Clock.Now()),
			})
			stepTreeClock(w, step)
			for _, want := range []int{1, 0} {
				if got := w.Names("events", "default"); len(got) != want {
					t.Errorf("after a step of %s: events %v, want %d", step, got, want)
				}
				w.Advance(time.Hour)
			}
		}
	})
}

func TestAClockAheadKeepsARepeatedEventForAnHour(t *testing.T) {
	for _, newLeader := range []bool{false, true} {
		controltest.Run(t, func(w *controltest.World) {
			e := w.Create(&corev1.Event{
				ObjectMeta:     metav1.ObjectMeta{Namespace: "default", Name: "e"},
				InvolvedObject: corev1.ObjectReference{Namespace: "default", Kind: "Pod", Name: "p"},
			})
			w.Advance(50 * time.Minute)
			controltest.Update(w, api.KeyOf(e), func(e *corev1.Event) { e.Count, e.LastTimestamp = 2, metav1.Now() })
			stepTreeClock(w, farAhead)
			if newLeader {
				w.Fail("control/controllers/garbage")
			}
			for _, want := range []int{1, 0} {
				w.Advance(35 * time.Minute)
				if got := w.Names("events", "default"); len(got) != want {
					t.Errorf("new leader: %t: events %v, want %d", newLeader, got, want)
				}
			}
		})
	}
}

// The Deployment's one pod never becomes ready, and its progress deadline is the default of 10 minutes.
func TestClockStepsDoNotMoveAProgressDeadline(t *testing.T) {
	for _, step := range []time.Duration{farAhead, -farAhead} {
		controltest.Run(t, func(w *controltest.World) {
			w.Create(deployment(1, "app:1"))
			stepTreeClock(w, step)
			for _, want := range []bool{false, true} {
				if got := fmt.Sprint(getDeployment(w).Status.Conditions); strings.Contains(got, "ProgressDeadlineExceeded") != want {
					t.Errorf("after a step of %s: %s, want exceeded: %t", step, got, want)
				}
				w.Advance(10 * time.Minute)
			}
		})
	}
}

func TestClockAheadOnANodeDoesNotDelayAvailability(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		rc := replicationController(1)
		rc.Spec.MinReadySeconds = 10
		w.Create(rc)
		key := podKey(w.Names("pods", "default")[0])
		pod := w.Get(key).DeepCopyObject().(*corev1.Pod)
		pod.Status.Phase = corev1.PodRunning
		pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(time.Now().Add(farAhead))}}
		w.Must(command.Change{Op: command.Status, Key: key, Object: pod})
		for _, want := range []int32{0, 1} {
			if got := w.Get(rcKey).(*corev1.ReplicationController).Status.AvailableReplicas; got != want {
				t.Errorf("%d pods are available, want %d", got, want)
			}
			w.Advance(11 * time.Second)
		}
	})
}
