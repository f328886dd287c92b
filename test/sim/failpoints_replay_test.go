package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal/model"
	"github.com/troupe-sh/troupe/runtime/container"
)

// TestFailurePoints (failpoints_test.go) runs each script of failpoints_scripts_test.go once undisturbed, and then once
// for each failure point: a step at which an actor panics or the agent is killed. r.hub() is the committed cluster
// state, r.user makes the API requests, and r.audit checks the invariants.

// script is a fixed sequence of actions on a single-node cluster.
type script struct {
	name    string
	setup   []action // without failure points
	actions []action
	// lifecycles is what each container must experience, in alphabetical order, as "NAME#RESTARTS IMAGE [MILESTONES]".
	lifecycles []string
	// mayRestartTwice equates a restart count of 2 with 1, and limits lifecycles to the first containers.
	mayRestartTwice bool
}

// action is complete when the cluster has settled, and its summary contains want.
type action struct {
	do   func(*replay)
	want string
}

// replay is one run of a script.
type replay struct {
	*machine
	script      script
	point       *failurePoint // nil in the undisturbed run
	undisturbed *replay       // likewise

	failedAt   time.Duration // 0 until the failure is injected
	steps      stepLog
	lastChange string                // describes a change that steps has not recorded yet
	summaries  []string              // after each action
	lifecycles map[string]*lifecycle // by container ID
	unhealthy  map[string]bool       // the containers whose next liveness probes fail
}

func (r *replay) run(w *World) {
	defer w.AllowBlocking()()
	w.Stall = 50 * time.Millisecond
	r.machine = newSingleNode(w, model.Faults{})
	r.user = newUser(r.cluster)
	r.observeContainers()
	// No script needs the default RBAC roles, whose creation would take half of each run.
	r.host.discards = func(path string) bool {
		return path == "control/controllers/initial" && r.checkSystemNamespaces() == nil
	}
	r.start()
	r.watch()
	r.perform(action{func(*replay) {}, noObjects})
	for _, a := range r.script.setup {
		r.perform(a)
	}
	if r.point == nil {
		r.recordSteps()
	} else {
		r.armFailure()
	}
	for _, a := range r.script.actions {
		r.perform(a)
	}
	if r.point != nil {
		if r.failedAt == 0 {
			w.Failf("the replay diverged: it ended before the failure point")
		}
		r.await(r.script.actions[len(r.script.actions)-1].want, len(r.summaries)-1) // the failure may be recent
	}
	if err := r.checkLifecycles(); err != nil {
		w.Failf("%w", err)
	}
}

func (r *replay) perform(a action) {
	a.do(r)
	r.summaries = append(r.summaries, r.await(a.want, len(r.summaries)))
}

// await runs until action n is complete and the summary has stopped changing, and returns the summary.
func (r *replay) await(want string, n int) string {
	const limit = 2 * time.Minute // longer than any timeout for a lost request
	previous := ""
	for deadline := r.w.now + limit; ; {
		r.w.Run(time.Second)
		got := r.summary()
		var err error
		switch {
		case !strings.Contains(got, want):
			err = fmt.Errorf("got %s; want %s", got, want)
		case r.undisturbed != nil && got != r.undisturbed.summaries[n]:
			err = fmt.Errorf("got %s; the undisturbed run had %s", got, r.undisturbed.summaries[n])
		case got != previous || len(r.user.pending) > 0 || !r.host.Up():
			err = fmt.Errorf("still changing: %s", got)
		default:
			err = errors.Join(r.checkSystemNamespaces(), r.audit.unsettled(), r.checkDNS(), r.checkServiceRules())
		}
		if err == nil {
			return got
		}
		if previous = got; r.w.now > deadline {
			r.w.Failf("action %d: %w", n, err)
		}
	}
}

const noObjects = "no objects"

// summary describes the script's objects and their limits in the runtime, without names, addresses and
// times that differ between runs.
func (r *replay) summary() string {
	var lines []string
	for _, resource := range []string{"pods", deployments, replicaSets, "replicationcontrollers", "services", "endpointslices.discovery.k8s.io"} {
		for _, record := range r.hub().List(resource, "default") {
			if record.Key.Name != "kubernetes" {
				lines = append(lines, r.summarize(r.audit.object(record)))
			}
		}
	}
	if len(lines) == 0 {
		return noObjects
	}
	slices.Sort(lines)
	return strings.Join(lines, " | ")
}

func (r *replay) summarize(o api.Object) string {
	const revision = "deployment.kubernetes.io/revision"
	switch o := o.(type) {
	case *corev1.Pod:
		return r.summarizePod(o)
	case *appsv1.Deployment:
		return fmt.Sprintf("deployment revision %s: %s", o.Annotations[revision], traceSummary(o))
	case *appsv1.ReplicaSet:
		return fmt.Sprintf("replicaset revision %s: %s", o.Annotations[revision], traceSummary(o))
	case *corev1.ReplicationController:
		return fmt.Sprintf("rc %s, %d ready", traceSummary(o), o.Status.ReadyReplicas)
	case *discoveryv1.EndpointSlice:
		var backends []string
		for _, e := range o.Endpoints {
			app := "deleted"
			if p := r.audit.podByUID(e.TargetRef.UID); p != nil {
				app = p.Labels["app"]
			}
			for _, port := range o.Ports {
				backends = append(backends, fmt.Sprintf("%s:%d ready=%t", app, *port.Port, *e.Conditions.Ready))
			}
		}
		slices.Sort(backends)
		return fmt.Sprint("endpoints ", backends)
	}
	return api.KeyOf(o).String()
}

// summarizePod returns text such as "pod web Running c#1 ready 64Mi in 64Mi [Ready …]": the app, the phase, each
// container with its restart count and state, the memory limits of containers and sandbox, and the true conditions.
func (r *replay) summarizePod(p *corev1.Pod) string {
	words := []string{"pod", p.Labels["app"], string(p.Status.Phase), p.Status.Reason}
	for _, s := range statuses(p) {
		if r.script.mayRestartTwice && r.failedAt != 0 && s.RestartCount == 2 {
			s.RestartCount = 1
		}
		words = append(words, fmt.Sprintf("%s#%d", s.Name, s.RestartCount))
		switch {
		case s.State.Terminated != nil:
			words = append(words, fmt.Sprint("exited ", s.State.Terminated.ExitCode))
		case s.State.Waiting != nil:
			words = append(words, s.State.Waiting.Reason)
		case s.Ready:
			words = append(words, "ready")
		}
	}
	for _, c := range r.runtime.All() {
		spec, _ := r.runtime.Spec(c.ID)
		if c.Pod.UID == string(p.UID) && c.State == container.Running && spec.Resources.Memory > 0 {
			words = append(words, fmt.Sprintf("%dMi", spec.Resources.Memory>>20))
		}
	}
	for _, s := range r.runtime.AllSandboxes() {
		if s.ID == string(p.UID) && s.Resources.Memory > 0 {
			words = append(words, fmt.Sprintf("in %dMi", s.Resources.Memory>>20))
		}
	}
	var conditions []string
	for _, c := range p.Status.Conditions {
		if c.Status == corev1.ConditionTrue {
			conditions = append(conditions, string(c.Type))
		}
	}
	slices.Sort(conditions)
	words = slices.DeleteFunc(words, func(word string) bool { return word == "" })
	return fmt.Sprint(strings.Join(words, " "), " ", conditions)
}
