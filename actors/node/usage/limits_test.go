package usage

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/runtime/container"
)

// "troupe why" reports containers that run into their cgroup limits. Each case samples a container that uses 990 bytes
// every 30 s, and expects a reason's code and severity, or none. A container is throttled from half of its periods, at
// its memory limit from 95%, and thrashing if it rereads its limit's worth of bytes per minute. A slowdown becomes a
// warning after two minutes of readiness. Kills and failed forks are reported for ten minutes, but the first sample of
// an old container is only a baseline.
func TestWhenALimitIsAProblem(t *testing.T) {
	type limits = container.Limits
	busy := func(s int64) limits { return limits{CPU: 50, ThrottledPeriods: 10 * s} } // throttled in every 100 ms period
	killed := func(int64) limits { return limits{OOMKills: 1} }
	for name, c := range map[string]struct {
		at                    func(second int64) limits // the cgroup's limits and cumulative counters
		started, ready, until int                       // seconds: the container's start, its readiness, the last sample
		batch                 bool
		want                  string
	}{
		"throttled briefly":       {at: busy, until: 60, want: "CPUThrottled INFO"},
		"throttled for long":      {at: busy, until: 120, want: "CPUThrottled WARNING"},
		"throttled during start":  {at: busy, ready: 280, until: 300, want: "CPUThrottled INFO"},
		"throttled batch work":    {at: busy, until: 300, batch: true},
		"throttled now and then":  {at: func(s int64) limits { return busy(s / 5) }, until: 300},
		"no longer throttled":     {at: func(s int64) limits { return busy(min(s, 270)) }, until: 300},
		"thrashing":               {at: func(s int64) limits { return limits{Memory: 6000, Refaulted: 200 * s} }, until: 120, want: "MemoryThrashing WARNING"},
		"memory at the limit":     {at: func(int64) limits { return limits{Memory: 1000} }, until: 300, want: "MemoryAtLimit INFO"},
		"a killed child":          {at: killed, until: 30, batch: true, want: "ProcessOOMKilled WARNING"},
		"a child killed long ago": {at: killed, until: 660},
		"a kill of unknown age":   {at: killed, started: -1000, until: 60},
		"a failed fork":           {at: func(int64) limits { return limits{FailedForks: 1} }, until: 30, want: "ProcessLimit WARNING"},
	} {
		var states limitStates
		for now := 30; now <= c.until; now += 30 {
			u := containerSample("p", "c", c.started, now, 0, 990)
			u.Limits = c.at(int64(now))
			states = states.add([]container.Usage{u})
		}
		p := &corev1.Pod{Spec: corev1.PodSpec{RestartPolicy: corev1.RestartPolicyAlways}}
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(atSecond(c.ready))}}
		if c.batch {
			p.Spec.RestartPolicy = corev1.RestartPolicyNever
		}
		got := ""
		for _, s := range states.reached() {
			for _, r := range s.Reasons(p) {
				got += r.Code + " " + strings.TrimPrefix(r.Severity.String(), "SEVERITY_")
			}
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
