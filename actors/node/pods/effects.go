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
	tell struct {
		uid     types.UID
		message any
	}
	end  struct{ uid types.UID }
	list struct{}
	tidy struct {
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

func (spawn) effect()   {}
func (tell) effect()    {}
func (end) effect()     {}
func (list) effect()    {}
func (tidy) effect()    {}
func (unmount) effect() {}
func (volumes) effect() {}
func (flush) effect()   {}
func (note) effect()    {}
func (wait) effect()    {}
