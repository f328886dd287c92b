package reasons

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/messages"
)

// This file groups failing objects by root cause, so that one failure, such as a lost node, causes one
// notification.

const (
	// replacementWindow is how long after a node's failure a new pod is taken for a replacement of one of its pods.
	replacementWindow = 6 * time.Minute
	maxOwnerDepth     = 3 // users write owner references, so they can form a cycle
)

// origin is a root cause, and the object that a person would repair.
type origin struct {
	object   api.Key
	reason   *messages.Reason // leads to cause
	cause    *messages.Reason
	severity messages.Severity
}

// groupByCause turns the reasons of failing objects into one problem for each object to repair.
func (q *inquiry) groupByCause(ctx context.Context, failing []*messages.Reason) []problem.Problem {
	slices.SortFunc(failing, func(a, b *messages.Reason) int { return compareKeys(why.KeyOf(a), why.KeyOf(b)) })
	g := grouping{inquiry: q, problems: map[string]*problem.Problem{}, breaksOthers: map[string]bool{}}
	for _, r := range failing {
		if r.Resource == "nodes" {
			g.failingNodes = append(g.failingNodes, r)
		}
	}
	for _, r := range failing {
		key := q.topOwner(why.KeyOf(r))
		roots := []*messages.Reason{r}
		if key == problem.Cluster {
			// The cluster as a whole is not an object to repair, so each of its causes is treated as a separate failure.
			roots = r.Causes
		}
		for _, root := range roots {
			if needsAttention(root) {
				g.add(key, root)
			}
		}
	}
	var all []problem.Problem
	for _, p := range g.problems {
		// A workload with a working pod is only a warning. The loss of its last pod then raises the severity,
		// which causes another notification.
		if isErrorSeverity(p.Severity) && !g.breaksOthers[p.ID] && q.hasWorkingPod(ctx, p.Object) {
			p.Severity = messages.Severity_SEVERITY_WARNING
		}
		slices.SortFunc(p.Affected, func(a, b api.Key) int { return cmp.Or(cmp.Compare(prominence(b), prominence(a)), compareKeys(a, b)) })
		p.Affected = slices.Compact(p.Affected)
		all = append(all, *p)
	}
	slices.SortFunc(all, func(a, b problem.Problem) int {
		return cmp.Or(cmp.Compare(b.Severity, a.Severity), cmp.Compare(a.ID, b.ID))
	})
	return all
}

// prominence is highest for the objects whose failure users notice, because a message names only the first few.
func prominence(key api.Key) int {
	return slices.Index([]string{"deployments.apps", "statefulsets.apps", "ingresses.networking.k8s.io"}, key.Resource)
}

// grouping is the state of one call of [inquiry.groupByCause].
type grouping struct {
	*inquiry
	failingNodes []*messages.Reason
	problems     map[string]*problem.Problem
	breaksOthers map[string]bool // by problem ID: it causes an error of another object
}

// add records each root cause of r as a problem, and lists affected under it. The most severe cause supplies a
// problem's text.
func (g grouping) add(affected api.Key, r *messages.Reason) {
	for _, o := range g.origins(r, affected) {
		id := o.object.Resource + "/" + o.object.Namespace + "/" + o.object.Name
		if o.object == problem.Cluster {
			id = problem.Cluster.Name + "/" + r.Name
		} else if g.isDown(o.object) { // a separate ID, so that an earlier, lesser problem does not hide the outage
			id += "/down"
		} else if source, ok := g.missingConfig(o.reason); ok { // several workloads can wait for it
			id = source.Resource + "/" + source.Namespace + "/" + source.Name + "/missing"
		}
		p := g.problems[id]
		if p == nil {
			p = &problem.Problem{ID: id, Object: o.object}
			g.problems[id] = p
		}
		if o.severity > p.Severity {
			p.Severity = o.severity
			p.Code = o.cause.Code
			p.Text = o.cause.Subject + " " + o.cause.Text
			p.NextStep = nextStep(o.reason, o.cause)
			if since := cmp.Or(o.cause.Since, r.Since); since != nil {
				p.Since = since.AsTime()
			}
		}
		if o.object != p.Object && o.object != affected {
			p.Affected = append(p.Affected, o.object)
		}
		if affected != p.Object && affected != problem.Cluster {
			p.Affected = append(p.Affected, affected)
			g.breaksOthers[id] = g.breaksOthers[id] || isErrorSeverity(o.severity)
		}
	}
}

// origins returns the root causes of r, which belongs to owner unless it is about an object itself.
// If another object fails as severely, the owner's own failures are taken for consequences.
func (g grouping) origins(r *messages.Reason, owner api.Key) (all []origin) {
	if r.Resource != "" && g.exists(why.KeyOf(r)) {
		owner = g.topOwner(why.KeyOf(r))
	}
	if node := g.nodeBehind(r); node != nil {
		return []origin{{object: why.KeyOf(node), reason: node, cause: rootcause.Of(node), severity: r.Severity}}
	}
	if r.Code == agentUnreachable {
		return []origin{{object: api.Key{Resource: "nodes", Name: r.Node}, reason: r, cause: r, severity: r.Severity}}
	}
	for _, c := range r.Causes {
		if needsAttention(c) && (c.Severity >= r.Severity || c.Resource != "") {
			all = append(all, g.origins(c, owner)...)
		}
	}
	all = slices.DeleteFunc(all, func(o origin) bool { return o.object == owner })
	if slices.ContainsFunc(all, func(o origin) bool { return o.severity >= r.Severity || g.isDown(o.object) }) {
		return all
	}
	return append(all, origin{object: owner, reason: r, cause: rootcause.Of(r), severity: r.Severity})
}

// missingConfig returns the ConfigMap or Secret whose absence keeps the pod behind r from starting.
func (g grouping) missingConfig(r *messages.Reason) (api.Key, bool) {
	cause := rootcause.Of(r)
	for r.Resource != "pods" && r != cause {
		r = r.Causes[0] // the chain of first causes leads to the root cause
	}
	p, ok := g.object(why.KeyOf(r)).(*corev1.Pod)
	if !ok || p.Status.Phase != corev1.PodPending {
		return api.Key{}, false
	}
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		for _, ref := range configRefs(p, &c) {
			if !ref.optional && !g.exists(ref.source) && strings.Contains(cause.Text, ref.source.Name) {
				return ref.source, true
			}
		}
	}
	return api.Key{}, false
}

// nodeBehind returns the reason of the failing node that explains r, or nil.
func (g grouping) nodeBehind(r *messages.Reason) *messages.Reason {
	if i := slices.IndexFunc(r.Causes, func(c *messages.Reason) bool { return c.Resource == "nodes" && needsAttention(c) }); i >= 0 {
		return r.Causes[i]
	}
	p, ok := g.object(why.KeyOf(r)).(*corev1.Pod)
	if !ok {
		return nil
	}
	for _, node := range g.failingNodes {
		ready := nodecondition.Ready(g.object(why.KeyOf(node)).(*corev1.Node))
		after := p.CreationTimestamp.Sub(ready.LastTransitionTime.Time)
		isReplacement := r.Code == "Unschedulable" && after >= 0 && after < replacementWindow
		if ready.Status != corev1.ConditionTrue && (p.Spec.NodeName == node.Name || isReplacement) {
			return node
		}
	}
	return nil
}

// topOwner returns the workload that controls an object, such as a pod's Deployment, or else key.
func (q *inquiry) topOwner(key api.Key) api.Key {
	for range maxOwnerDepth {
		o := q.object(key)
		if o == nil || key.Resource == api.Claims || !reportedByOwner(o) {
			break
		}
		ref := metav1.GetControllerOfNoCopy(o)
		kind := q.snapshot.KindNamed(schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind).GroupKind())
		if kind == nil || !q.exists(kind.Key(key.Namespace, ref.Name)) {
			break
		}
		key = kind.Key(key.Namespace, ref.Name)
	}
	return key
}

func compareKeys(a, b api.Key) int {
	return cmp.Or(cmp.Compare(a.Resource, b.Resource), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
}
