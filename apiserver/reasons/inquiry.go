package reasons

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	registration "k8s.io/api/admissionregistration/v1"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/restarts"
	"github.com/troupe-sh/troupe/messages"
)

const (
	// The states of a reason: healthy, making progress, unable to progress, and of unknown status.
	stateDone    = messages.ReasonState_REASON_STATE_DONE
	stateWaiting = messages.ReasonState_REASON_STATE_WAITING
	stateStuck   = messages.ReasonState_REASON_STATE_STUCK
	stateUnknown = messages.ReasonState_REASON_STATE_SILENT

	statusUnknown    = "StatusUnknown"
	agentUnreachable = "AgentUnreachable"

	// recentWindow is how long a restart or a warning counts against an object that is otherwise healthy.
	recentWindow = 10 * time.Minute
)

// inquiry is one request of "troupe why". An actor knows only what it is waiting for, so the inquiry adds
// the failures that are recorded in statuses and events or that show in a pod's sockets. It then
// removes what the user cannot read.
type inquiry struct {
	*agents
	snapshot *journal.State // this node's replica of the cluster state, when the request began
	viewer   *rights.Viewer
	now      time.Time
	forList  bool // for a list: no logs, and fewer pods of each Service
	// withoutOutput omits all output of containers and probes, for texts that leave the cluster.
	withoutOutput bool
	withHints     bool
	// knownHealthy, if not nil, reports that an earlier inquiry found nothing wrong with this version of an object.
	knownHealthy func(*journal.Record) bool
	budget       *scanBudget

	skews     func() map[api.Key]phrase.Text // see clockSkews
	servers   func() []string
	ingresses func() *ingressapi.Index

	brokenPaths   func() brokenPaths
	agentRestarts func() restarts.Status

	server       *Server
	observations sync.Map // by node: func() nodeObservations

	listsMu sync.Mutex
	lists   map[api.Key][]*journal.Record
}

// newInquiry begins an inquiry, which the caller must close.
func (s *Server) newInquiry(ctx context.Context) *inquiry {
	if s.deps.Viewer == nil {
		return s.newInquiryAs(ctx, rights.Unrestricted())
	}
	return s.newInquiryAs(ctx, s.deps.Viewer(ctx))
}

func (s *Server) newInquiryAs(ctx context.Context, viewer *rights.Viewer) *inquiry {
	q := &inquiry{
		agents:   &agents{deps: s.deps, connections: map[string]Agent{}},
		server:   s,
		snapshot: s.deps.Hub().Snapshot(), viewer: viewer, now: time.Now(), lists: map[api.Key][]*journal.Record{},
	}
	q.ingresses = sync.OnceValue(func() *ingressapi.Index { return ingressindex.Build(q.snapshot) })
	q.servers = sync.OnceValue(q.serverNames)
	q.brokenPaths = sync.OnceValue(func() brokenPaths { return q.findBrokenPaths(ctx, q.nodeNames()) })
	q.agentRestarts = sync.OnceValue(func() restarts.Status { return restarts.Read(q.snapshot) })
	q.skews = sync.OnceValue(func() map[api.Key]phrase.Text { return s.deps.clockSkews(ctx) })
	return q
}

// object returns nil if the object does not exist.
func (q *inquiry) object(key api.Key) api.Object {
	record, _ := q.snapshot.Get(key)
	return reconcile.Object(record)
}

// list is [journal.State.List], cached. The caller must not modify the result.
func (q *inquiry) list(resource, namespace string) []*journal.Record {
	q.listsMu.Lock()
	defer q.listsMu.Unlock()
	key := api.Key{Resource: resource, Namespace: namespace}
	records, ok := q.lists[key]
	if !ok {
		records = q.snapshot.List(resource, namespace)
		q.lists[key] = records
	}
	return records
}

func (q *inquiry) isRecent(t time.Time) bool { return q.now.Sub(t).Abs() < recentWindow }

// explain returns the complete reason of an object, as the user is allowed to see it.
func (q *inquiry) explain(ctx context.Context, key api.Key) *messages.Reason {
	r := q.diagnose(ctx, key)
	if q.withHints {
		q.addHints(ctx, r, q.object(key))
	}
	q.renderForUser(r, key)
	q.noteLastChange(ctx, r)
	if needsAttention(r) {
		r.NextStep = nextStep(r, rootcause.Of(r))
	}
	return r
}

// diagnose returns the complete reason of an object. The caller must pass it to [inquiry.renderForUser].
func (q *inquiry) diagnose(ctx context.Context, key api.Key) *messages.Reason {
	if key == problem.Cluster {
		return rolledUp(q.diagnoseCluster(ctx))
	}
	r := q.askActors(ctx, key)
	d := &diagnosis{inquiry: q, seen: map[api.Key]bool{}}
	d.refine(ctx, r)
	for _, e := range q.deps.Explainers {
		if e.notes != nil && !q.forList {
			r.Notes = append(r.Notes, e.notes(d, ctx, q.object(key))...)
		}
		if e.refineRoot != nil {
			e.refineRoot(r, q.object(key))
		}
	}
	rollUpCauses(r)
	addIgnoredAnnotations(r, q.object(key))
	return r
}

// diagnosis refines one tree of reasons.
type diagnosis struct {
	*inquiry
	seen     map[api.Key]bool
	logsRead int // read so far

	history map[api.Key][]*messages.PastChange // see sourceChanges
}

// refine adds to r, and to each of its causes, what the actors did not report.
func (d *diagnosis) refine(ctx context.Context, r *messages.Reason) {
	key := why.KeyOf(r)
	first := !d.seen[key]
	d.seen[key] = true
	for _, c := range r.Causes {
		d.refine(ctx, c)
	}
	o := d.object(key)
	if first {
		d.addClockSkew(r, key)
	}
	if o == nil || !first || r.State == stateUnknown {
		return
	}
	if o.GetDeletionTimestamp() == nil {
		if observed := d.observedFailures(ctx, key); slices.ContainsFunc(observed, needsAttention) {
			addProblem(r, "NotWorking", "it does not work properly", observed...)
		} else {
			addProblem(r, "Notice", "it may need attention", observed...)
		}
		switch o := o.(type) {
		case *corev1.Pod:
			d.refinePod(ctx, r, o)
			d.addDependencies(ctx, r, o)
		case *corev1.Node:
			d.refineNode(ctx, r, o)
		case *registration.MutatingWebhookConfiguration, *registration.ValidatingWebhookConfiguration:
			d.refineWebhooks(ctx, r, o)
		case *corev1.Service:
			d.refineService(ctx, r, o)
		case *batchv1.Job:
			d.refineJob(ctx, r, o)
		case *batchv1.CronJob:
			d.refineCronJob(ctx, r, o)
		case *appsv1.Deployment, *appsv1.ReplicaSet, *appsv1.StatefulSet, *appsv1.DaemonSet, *corev1.ReplicationController:
			d.refineWorkload(ctx, r, o)
		default:
			refineConditions(r, o)
		}
		d.refineStorage(ctx, r, o)
		for _, e := range d.deps.Explainers {
			if e.refine != nil {
				e.refine(d, ctx, r, o)
			}
		}
	} else if p, ok := o.(*corev1.Pod); ok {
		flagOverdueDeletion(r, p, d.now)
	}
	d.addWarnings(r, o)
}

// explainFailing explains objects that the actors did not name, and returns the first few that have a problem.
func (d *diagnosis) explainFailing(ctx context.Context, keys ...api.Key) (causes []*messages.Reason) {
	for _, key := range keys {
		if d.seen[key] || len(causes) == reconcile.Named || ctx.Err() != nil {
			continue
		}
		c := d.askActors(ctx, key)
		if d.refine(ctx, c); c.State != stateDone {
			causes = append(causes, c)
		}
	}
	return causes
}

// addProblem adds causes to r. If r reported no problem, it gets code, and its text is continued with ", but" and summary.
func addProblem(r *messages.Reason, code why.Code, summary string, causes ...*messages.Reason) {
	if len(causes) == 0 {
		return
	}
	if r.State == stateDone {
		r.Since = causes[0].Since
		why.SetState(r, stateWaiting, code)
		why.Append(r, ", but %s", summary)
	}
	r.Causes = append(r.Causes, causes...)
}

// alreadyShows reports whether the user already sees text in r or in one of its causes, so that adding it
// would be a repetition. It ignores hidden parts, which a user could otherwise guess with events.
func (q *inquiry) alreadyShows(r *messages.Reason, about api.Key, text phrase.Text) bool {
	asEvent := proto.CloneOf(r)
	wordAsEvent(asEvent, about.Namespace)
	return slices.ContainsFunc([]*messages.Reason{proto.CloneOf(r), asEvent}, func(r *messages.Reason) bool {
		q.renderForUser(r, about)
		return containsText(r, printableLine(text.String())) || containsText(r, printableLine(q.redactText(text, about).String()))
	})
}

func containsText(r *messages.Reason, text string) bool {
	return strings.Contains(r.Text, text) || slices.ContainsFunc(r.Causes, func(c *messages.Reason) bool { return containsText(c, text) })
}
