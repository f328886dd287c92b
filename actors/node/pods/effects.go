package pods

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// effect is an action that the state machine returns for the actor to execute.
type effect interface{ effect() }

type (
	spawn struct { // start a pod's worker
		uid  types.UID
		name string
	}
	send struct { // send a message to a pod's worker
		uid     types.UID
		message any
	}
	stopWorker   struct{ uid types.UID }
	listRuntime  struct{} // list the node's containers, sandboxes and pod directories
	removeOrphan struct { // remove resources that belong to no known pod
		uid        types.UID
		containers []string
		sandboxes  []string
	}
	unmount       struct{ uid types.UID }
	listVolumes   struct{} // query which pods have volumes on the node
	flush         struct{} // commit the pending statuses, deletions and Events
	recordWarning struct { // record a Warning Event
		pod             *corev1.Pod
		reason, message string
	}
	wait struct { // send a message to this actor after a delay
		delay   time.Duration
		message any
	}
)

func (spawn) effect()         {}
func (send) effect()          {}
func (stopWorker) effect()    {}
func (listRuntime) effect()   {}
func (removeOrphan) effect()  {}
func (unmount) effect()       {}
func (listVolumes) effect()   {}
func (flush) effect()         {}
func (recordWarning) effect() {}
func (wait) effect()          {}
