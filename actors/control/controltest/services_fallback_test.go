package controltest_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api/command"
)

// Each Service has an actor that maintains its endpoints. After six failures (w.Fail), its supervisor suspends it,
// and retries a second later. Meanwhile a fallback actor updates or removes the existing endpoints, so that dead
// pods get no traffic. An endpoint of a slice is followed by its true conditions. In Endpoints, unready addresses
// are in parentheses.
//
// service("a") has one unnamed port, shown as ":80/TCP", and runBackend(w, service, name, ip) adds a ready pod to it. A
// healthy slice reads "10.1.0.1 :80/TCP ready serving". These helpers are in services_test.go.

func TestSlicesOfASuspendedServiceActorFollowReadiness(t *testing.T) {
	const path = "control/controllers/services/default.a"
	controltest.Run(t, func(w *controltest.World) {
		expect := func(want string, fallback bool) {
			t.Helper()
			w.Advance(0)
			if got := sliceEndpoints(w, "a"); got != want {
				t.Errorf("slices:\n%s\nwant:\n%s", got, want)
			}
			if _, runs := w.Tree.Actor(path + "+fallback"); runs != fallback {
				t.Errorf("the fallback runs: %t, want the opposite", runs)
			}
		}
		w.Create(service("a"))
		runBackend(w, "a", "a1", "10.1.0.1")
		healthy := sliceEndpoints(w, "a")
		for range 6 {
			// The restart limit is five.
			w.Fail(path)
		}
		expect(healthy, true)
		setReady(w, "a1", corev1.ConditionFalse)
		expect("10.1.0.1 :80/TCP", true)
		setReady(w, "a1", corev1.ConditionTrue)
		expect(healthy, true)
		w.Must(command.Change{Op: command.Delete, Key: defaultKey("pods", "a1")})
		expect("", true)
		runBackend(w, "a", "a2", "10.1.0.1")
		w.Advance(time.Second)
		expect(healthy, false)

		w.Fail(path)
		expect(healthy, true)
		w.Delete(defaultKey("services", "a"))
		expect("", false)
	})
}

func TestEndpointsOfASuspendedServiceActorFollowThePod(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		expect := func(step, want string) {
			t.Helper()
			w.Advance(0)
			if got := endpoints(w, "a"); got != want {
				t.Errorf("%s: endpoints %q, want %q", step, got, want)
			}
		}
		w.Create(service("a"))
		runBackend(w, "a", "a1", "10.1.0.1")
		for range 6 {
			w.Fail("control/controllers/services/default.a")
		}
		setReady(w, "a1", corev1.ConditionFalse)
		expect("not ready", "(10.1.0.1 :80/TCP)")
		setReady(w, "a1", corev1.ConditionTrue)
		expect("ready", "10.1.0.1 :80/TCP")
		controltest.Update(w, defaultKey("pods", "a1"), func(p *corev1.Pod) {
			p.Status.PodIP, p.Status.PodIPs = "10.1.0.2", []corev1.PodIP{{IP: "10.1.0.2"}}
		})
		expect("new address", "")
		if got := sliceEndpoints(w, "a"); got != "" {
			t.Errorf("the slices keep the old address: %s, want none", got)
		}
		w.Advance(time.Second)
		expect("retried", "10.1.0.2 :80/TCP")
	})
}
