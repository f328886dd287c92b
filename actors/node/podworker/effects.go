package podworker

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// effect is an action that the pure state machine returns and worker.apply executes.
type effect interface{ effect() }

type (
	spawn      struct{ name string } // start a container worker
	spawnProbe struct{ name string }
	send       struct { // send a message to a child
		name    string
		message any
	}
	lookupContainers struct { // look up a restarted child's containers in the runtime
		name string
		ids  []string
	}
	runSandbox struct {
		spec           container.SandboxSpec
		attachmentsErr error // fails the call unless the sandbox is intact, and so has its attachments already
	}
	inspectSandbox struct{} // inspect the sandbox
	removeSandbox  struct{}
	purge          struct { // remove the previous sandbox's init containers
		ids   []string
		epoch uint64
	}
	mount           struct{}
	unmount         struct{}
	withdraw        struct{}                 // remove the pod from the Service rules
	stopChildren    struct{}                 // stop all child actors
	readCheckpoint  struct{}                 // read the termination checkpoint
	writeCheckpoint struct{ end pod.Ending } // write the termination checkpoint
	removeFiles     struct{}                 // remove the pod's logs and checkpoint
	removeContainer struct{ id string }      // remove a container that is not in the spec
	report          struct {                 // send the pod's status to the parent
		status *corev1.PodStatus
		number uint64
	}
	recordEvent     struct{ kind, reason, message string }
	reportCleanedUp struct{} // notify the parent that a deleted pod is cleaned up
	wait            struct { // set a timer; message is its kind, see timers.go
		delay   time.Duration
		message any
	}
)

func (spawn) effect()            {}
func (spawnProbe) effect()       {}
func (send) effect()             {}
func (lookupContainers) effect() {}
func (runSandbox) effect()       {}
func (inspectSandbox) effect()   {}
func (removeSandbox) effect()    {}
func (purge) effect()            {}
func (mount) effect()            {}
func (unmount) effect()          {}
func (withdraw) effect()         {}
func (stopChildren) effect()     {}
func (readCheckpoint) effect()   {}
func (writeCheckpoint) effect()  {}
func (removeFiles) effect()      {}
func (removeContainer) effect()  {}
func (report) effect()           {}
func (recordEvent) effect()      {}
func (reportCleanedUp) effect()  {}
func (wait) effect()             {}
