package containerworker

import (
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
)

// effect is an action that the state machine returns for the actor to execute.
type effect interface{ effect() }

type (
	hook struct {
		handler *corev1.LifecycleHandler
		epoch   uint64
	}
	report  struct{}
	note    struct{ kind, reason, message string }
	podNote note // about the pod as a whole
	find    struct {
		image  string
		policy corev1.PullPolicy
	}
	launch  struct{ spec container.Spec }
	inspect struct{ id string }
	signal  struct {
		id  string
		sig syscall.Signal
	}
	clean struct {
		id  string
		log string
	}
	wait struct {
		delay   time.Duration
		message any
	}
)

func (hook) effect()    {}
func (report) effect()  {}
func (note) effect()    {}
func (podNote) effect() {}
func (find) effect()    {}
func (launch) effect()  {}
func (inspect) effect() {}
func (signal) effect()  {}
func (clean) effect()   {}
func (wait) effect()    {}
