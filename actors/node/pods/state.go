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

	// After a look that had no answer, and a commit that was refused; both double.
	again, againMax     = 500 * time.Millisecond, 10 * time.Second
	refused, refusedMax = time.Second, 10 * time.Second
)

// state is what the workers' parent remembers. Its methods read no clock and
// do no I/O; they return what must happen next.
type state struct {
	entries  map[types.UID]*entry
	readers  map[api.Key]map[types.UID]bool // entries by what their pods refer to
	node     *corev1.Node                   // the machine's; nil: not known yet
	deferred map[types.UID]bool             // entries that wait for room to have more
	asked    uint64                         // how often one has asked for other resources
	dirty    []types.UID                    // entries with something to write, as they came
	events   events
	survey   survey
	orphans  map[types.UID]*orphan // that have had their stop signals
	flight   []origin              // of the changes of the commit in flight
	refusals int                   // commits in a row of which something was refused

	predecessors map[types.UID]*entry // deleted or evicted, and still stopping

	confinement pod.Confinement
	shutdown    hostShutdown
}

// phase is where a pod's worker stands. It may start again at any time, and asks
// anew then. What is new here has its answer at once: nothing can be there of it.
//
//	from      to        when
//	starting  asking    it has said hello
//	          early     it has, while a look was under way
//	early     asking    that look is over
//	asking    kept      its pod may run here, and what is there of it is known
//	kept      leaving   the registry has its pod no more, and nothing is left of it here
type phase uint8

const (
	starting phase = iota // it has not said hello
	early                 // it waits for Keep, and the look under way may have missed what it did in an earlier life
	asking                // it waits for Keep
	kept                  // it has had it
	leaving               // it is being stopped
)

func (p phase) String() string {
	return [...]string{"starting", "early", "asking", "kept", "leaving"}[p]
}

// asks tells whether the worker waits for Keep.
func (e *entry) asks() bool { return e.phase == early || e.phase == asking }

// entry is one pod of this machine.
type entry struct {
	pod     *corev1.Pod
	granted *corev1.Pod  // the same, with the resources that the machine gives it
	pending *pod.Pending // why those are not what it asks for; nil: they are
	asked   uint64       // when it last asked for others: a number that grows
	sources api.Sources  // what it refers to
	gone    bool         // the registry has it no more
	failing bool         // it is Failed, and its worker is stopping its containers
	judged  bool         // whether the machine takes it has been decided
	refused *fit.Refusal // it does not
	fresh   bool         // it came after the machine was looked over: nothing can be there of it

	worker string
	phase  phase
	life   uint64 // of its worker: each has reports and numbers of its own
	ended  bool   // nothing is left of it here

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
