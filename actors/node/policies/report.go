package policies

import (
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/netproxy/policyset"
)

// reportRetry is the pause after a rejected report, which usually lost a race for the Node object.
const reportRetry = time.Second

// report tracks the Node annotation and the Events that warn of pod interfaces on which NetworkPolicies cannot
// be enforced.
type report struct {
	verified         bool   // annotated is, or is about to be, the value on the Node
	annotated        string // the value of [policyset.ProblemAnnotation]
	lastEventProblem string // the problem of the last Event
	paused           bool   // waiting for reportRetry
}

// publish sends the next write that the report needs: the Node's annotation, then an Event if a selected pod is affected.
func (p *policies) publish(ctx actor.Context) {
	r := &p.report
	enforcesOnLinks := p.state.links != nil && !p.config.Disabled
	settled := p.state.podsListed && !p.busy()
	canWrite := !r.paused && !p.writer.Busy()
	if !enforcesOnLinks || !settled || !canWrite {
		return
	}
	problem, selected := p.state.problem()
	if !r.verified || r.annotated != problem {
		watch := p.config.Feed.WatchNode(func() {}) // only to read the Node once, so changes need no callback
		node, ok, err := watch.Node()
		watch.Close()
		if err != nil || !ok {
			p.pauseReport(ctx)
			return
		}
		r.verified = true
		r.annotated = problem
		if changes := sleep.Annotate(node, policyset.ProblemAnnotation, problem); len(changes) > 0 {
			p.writer.Commit(ctx, changes...)
			return
		}
	}
	if !selected {
		r.lastEventProblem = ""
	} else if r.lastEventProblem != problem {
		r.lastEventProblem = problem
		p.config.Log.Error("cannot enforce network policies", slog.String("reason", problem))
		p.writer.Commit(ctx, p.event("NetworkPolicies cannot be enforced for pods of this node: "+problem))
	}
}

// committed schedules a retry if a write of publish has failed.
func (p *policies) committed(ctx actor.Context, m *command.Committed) {
	done, results, err, ok := p.writer.Committed(ctx, m)
	if !ok { // the reply is stale, or the writer retries the commit itself
		return
	}
	if err == nil && results[0].Err == nil { // publish commits one change at a time
		return
	}
	if done.Changes[0].Key.Resource == "events" {
		p.report.lastEventProblem = "" // makes publish emit the Event again
	}
	p.pauseReport(ctx)
}

func (p *policies) pauseReport(ctx actor.Context) {
	p.report.verified = false
	p.report.paused = true
	step.After(ctx, p.work, "retry Node update", reportRetry, func(actor.Context) { p.report.paused = false })
}

func (p *policies) event(message string) command.Change {
	const component = "kubelet"
	const suffixLength = 18 // of a random UID, to make the Event's name unique
	node := p.config.Node
	at := metav1.NewTime(p.work.Now().Truncate(time.Second))
	e := &corev1.Event{
		TypeMeta:       metav1.TypeMeta{APIVersion: "v1", Kind: "Event"},
		ObjectMeta:     metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: node + "." + string(p.work.NewUID())[:suffixLength]},
		InvolvedObject: corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: node, UID: types.UID(node)},
		Type:           corev1.EventTypeWarning, Reason: "NetworkPolicyNotEnforced", Message: message,
		Source: corev1.EventSource{Component: component, Host: node}, ReportingController: component, ReportingInstance: node,
		FirstTimestamp: at, LastTimestamp: at, Count: 1,
	}
	return command.Change{Op: command.Create, Key: api.KeyOf(e), Object: e}
}
