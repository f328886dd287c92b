package pods

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	sweepEvery = 30 * time.Second
	batchMax   = 500 // changes in a commit

	// Exponential backoff after a failed listing, and after a rejected commit.
	again, againMax     = 500 * time.Millisecond, 10 * time.Second
	refused, refusedMax = time.Second, 10 * time.Second
)

// state is the actor's state machine. Its methods read no clock and do no I/O; they return effects to execute.
type state struct {
	entries  map[types.UID]*entry
	readers  map[api.Key]map[types.UID]bool // the pods that reference each object
	node     *corev1.Node                   // nil: not known yet
	deferred map[types.UID]bool             // pods with a pending resize
	asked    uint64                         // counts spec changes, to order resizes
	dirty    []types.UID                    // pods with pending writes, oldest first
	events   events
	survey   survey
	orphans  map[types.UID]*orphan // that have had their stop signals
	flight   []origin              // of the changes of the commit in flight
	refusals int                   // consecutive commits with a rejected change

	predecessors map[types.UID]*entry // deleted or evicted, and still stopping

	confinement pod.Confinement
	shutdown    hostShutdown
}

// phase is the state of the handshake with a pod's worker, which repeats it after each restart. A new pod needs no
// listing, because it has nothing to adopt.
//
//	from      to        when
//	starting  asking    it has said hello
//	          early     it has, while a look was under way
//	early     asking    that look is over
//	asking    kept      its pod may run here, and what is there of it is known
//	kept      leaving   the registry has its pod no more, and nothing is left of it here
type phase uint8

const (
	starting phase = iota // waiting for its Hello
	early                 // waits for Keep; the running listing may miss what its previous instance created
	asking                // waits for Keep
	kept                  // was sent Keep
	leaving               // is being stopped
)

func (p phase) String() string {
	return [...]string{"starting", "early", "asking", "kept", "leaving"}[p]
}

// awaitsKeep reports whether the worker waits for Keep.
func (e *entry) asks() bool { return e.phase == early || e.phase == asking }

// entry tracks one pod of this node.
type entry struct {
	pod     *corev1.Pod
	granted *corev1.Pod  // pod, with its allocated resources
	pending *pod.Pending // why those differ from the spec; nil if they do not
	asked   uint64       // state.resizeSeq at its last spec change
	sources api.Sources  // the objects that it references
	gone    bool         // removed from the API
	failing bool         // it is Failed, and its worker is stopping its containers
	judged  bool         // admitted or rejected
	refused *fit.Refusal // nil unless rejected
	fresh   bool         // arrived after the first listing, so it has nothing to adopt

	worker string
	phase  phase
	life   uint64 // counts the worker's starts; each numbers its reports from 1
	ended  bool   // its resources on the node are removed

	instance uint64 // from the worker's latest pod.Hello

	status   *corev1.PodStatus
	number   uint64 // of status; 0: nothing to write
	networks string // the network-status annotation that goes with status
	remove   bool   // its object is to be deleted
	dirty    bool

	suspended  bool              // its worker has exceeded its restart limit
	staleList  bool              // the running list began before the suspension, and may miss a new container
	lastReport *corev1.PodStatus // nil until a worker has reported

	postponed bool // the pod must not start yet, so its worker gets no Keep

	// During a host shutdown:
	stopping bool // its worker has had StopPod
	stopped  bool // its worker has sent PodStopped
}

func newState(node string) state {
	return state{
		entries: map[types.UID]*entry{}, deferred: map[types.UID]bool{}, readers: map[api.Key]map[types.UID]bool{}, survey: survey{clearing: map[types.UID]bool{}},
		predecessors: map[types.UID]*entry{}, orphans: map[types.UID]*orphan{}, events: events{node: node, known: map[about]*event{}},
	}
}
