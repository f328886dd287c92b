package containerworker

import (
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// effect is an action that the state machine returns for the actor to execute.
type effect interface{ effect() }

type (
	hook struct { // run a postStart or preStop hook
		handler *corev1.LifecycleHandler
		epoch   uint64 // returned with the result, to detect an outdated one
	}
	reportStatus   struct{}                               // send the container's status to the pod worker
	containerEvent struct{ kind, reason, message string } // record a Kubernetes Event; kind is its type
	podEvent       containerEvent                         // about the pod as a whole
	findImage      struct {                               // have the images actor look up or pull an image
		image  string
		policy corev1.PullPolicy
	}
	launch struct { // prepare the mounts, then create and start the container
		spec      container.Spec
		pod       *corev1.Pod
		container *corev1.Container
		setting   pod.Setting
	}
	inspect struct{ id string } // read the container's state from the runtime
	signal  struct {
		id  string
		sig syscall.Signal
	}
	readLastMessage struct { // read the termination message of the previous container
		previous container.Container
	}
	removeContainer struct { // remove an earlier container
		id  string
		log string // the path of its log; empty keeps the log
	}
	startTimer struct { // message is the kind of timer; see timers.go
		delay   time.Duration
		message any
	}
)

func (hook) effect()            {}
func (reportStatus) effect()    {}
func (containerEvent) effect()  {}
func (podEvent) effect()        {}
func (findImage) effect()       {}
func (launch) effect()          {}
func (inspect) effect()         {}
func (signal) effect()          {}
func (readLastMessage) effect() {}
func (removeContainer) effect() {}
func (startTimer) effect()      {}
