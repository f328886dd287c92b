package pods

import (
	"io/fs"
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
	listRetryMin, listRetryMax     = 500 * time.Millisecond, 10 * time.Second
	commitRetryMin, commitRetryMax = time.Second, 10 * time.Second
)

// state is what the actor knows about its pods. Its methods read no clock, do no I/O and send no messages.
type state struct {
	entries         map[types.UID]*entry
	readers         map[api.Key]map[types.UID]bool // the pods that reference each object
	node            *corev1.Node                   // nil: not known yet
	pendingResizes  map[types.UID]bool             // pods with a pending resize
	resizeSeq       uint64                         // counts spec changes, to order resizes
	dirty           []types.UID                    // pods with pending writes, oldest first
	events          events
	listedOnce      bool                  // a listing of the runtime has succeeded
	removing        map[types.UID]bool    // orphans whose resources are being removed
	orphans         map[types.UID]*orphan // pods without an API object, that were found running and are not removed yet
	inFlight        []origin              // the origin of each change of the commit in flight
	rejectedCommits int                   // consecutive commits with a rejected change

	predecessors map[types.UID]*entry // deleted or evicted, and still stopping

	confinement pod.Confinement
	shutdown    hostShutdown
}

// phase is the state of the handshake with a pod's worker. At each start or restart, the worker sends [pod.Hello].
// The reply, [pod.Keep], initializes it with its Pod and the existing containers to adopt. Those come from a
// listing of the container runtime. A new pod needs no listing, because it has nothing to adopt.
//
//	from            to              when
//	starting        awaitingKeep    the worker has sent Hello
//	                awaitingRelist  it has sent Hello during a listing
//	awaitingRelist  awaitingKeep    the next listing begins
//	awaitingKeep    initialized     admission has decided, and the pod's containers are known
//	initialized     leaving         the Pod is gone from the API, and cleaned up on the node
type phase uint8

const (
	starting       phase = iota // waiting for its Hello
	awaitingRelist              // waits for Keep; the running listing may miss what its previous instance created
	awaitingKeep                // waits for Keep
	initialized                 // was sent Keep
	leaving                     // is being stopped
)

func (p phase) String() string {
	return [...]string{"starting", "early", "asking", "kept", "leaving"}[p]
}

// awaitsKeep reports whether the worker waits for the reply to its Hello.
func (e *entry) awaitsKeep() bool { return e.phase == awaitingRelist || e.phase == awaitingKeep }

// entry tracks one pod of this node.
type entry struct {
	pod            *corev1.Pod
	allocated      *corev1.Pod  // pod, with its allocated resources
	pendingResize  *pod.Pending // why those differ from the spec; nil if they do not
	resizeSeq      uint64       // state.resizeSeq at its last spec change
	sources        api.Sources  // the objects that it references
	gone           bool         // removed from the API
	admissionDone  bool         // admitted or rejected
	rejection      *fit.Refusal // nil unless rejected
	nothingToAdopt bool         // arrived after the first listing, so it has nothing to adopt

	worker       string // the worker's actor name
	phase        phase
	workerStarts uint64 // counts the worker's starts, to tell their reports apart: each start numbers them from 1
	cleanedUp    bool   // its resources on the node are removed

	helloID uint64 // the ID in the worker's latest Hello; Keep echoes it, so a restarted worker can ignore a stale reply

	status       *corev1.PodStatus // the status to write
	reportNumber uint64            // of the worker's report with status; 0: nothing to write
	networks     string            // the network-status annotation that goes with status
	needsDelete  bool              // its object is to be deleted
	dirty        bool              // it is in state.dirty

	suspended  bool              // its worker has exceeded its restart limit
	staleList  bool              // the running list began before the suspension, and may miss a new container
	lastReport *corev1.PodStatus // nil until a worker has reported

	shimUnresponsive bool // in the last listing

	postponed        bool                   // the pod must not start yet, so its worker gets no Keep
	reportedObstacle obstacle               // in the last Event about that
	examining        bool                   // hostModes is being read
	hostModes        map[string]fs.FileMode // of its writable host paths that exist; nil until they are examined

	stopped bool // in a host shutdown: its worker has sent PodStopped, or its time is up
}

func newState(node string) state {
	return state{
		entries: map[types.UID]*entry{}, pendingResizes: map[types.UID]bool{}, readers: map[api.Key]map[types.UID]bool{}, removing: map[types.UID]bool{},
		predecessors: map[types.UID]*entry{}, orphans: map[types.UID]*orphan{}, events: events{node: node, byKey: map[eventKey]*event{}},
	}
}
