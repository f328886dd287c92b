package pods

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// effect is an action that the state machine returns for the actor to execute.
type effect interface{ effect() }

type (
	spawn struct {
		uid  types.UID
		name string
	}
	send struct {
		uid     types.UID
		message any
	}
	stopWorker   struct{ uid types.UID }
	list         struct{}
	removeOrphan struct {
		uid        types.UID
		containers []string
		sandboxes  []string
	}
	unmount struct{ uid types.UID }
	volumes struct{}
	flush   struct{}
	note    struct {
		pod             *corev1.Pod
		reason, message string
	}
	wait struct {
		delay   time.Duration
		message any
	}
)

func (spawn) effect()        {}
func (send) effect()         {}
func (stopWorker) effect()   {}
func (list) effect()         {}
func (removeOrphan) effect() {}
func (unmount) effect()      {}
func (volumes) effect()      {}
func (flush) effect()        {}
func (note) effect()         {}
func (wait) effect()         {}
