package guests

import (
	"context"
	"runtime/debug"
	"slices"
	"strings"
	"sync"

	utilruntime "k8s.io/apimachinery/pkg/util/runtime"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
)

// instance is one run of a guest (an embedded Kubernetes controller), registered to be notified of its
// panics. These occur on the controller's own goroutines, where only Kubernetes' crash handler can recover
// them.
type instance struct {
	pkg     string // the controller's import path
	onPanic func(*mailbox.Panic)
}

// instances is global because Kubernetes' panic handlers are.
var instances struct {
	sync.Mutex
	running       []*instance
	knownPackages map[string]bool // packages of all guests that ever ran, because goroutines can briefly outlive a guest
}

// register subscribes inst to panics in its package until unregister is called.
func (inst *instance) register() (unregister func()) {
	instances.Lock()
	defer instances.Unlock()
	if instances.knownPackages == nil {
		instances.knownPackages = map[string]bool{}
	}
	instances.knownPackages[inst.pkg] = true
	instances.running = append(instances.running, inst)
	return func() {
		instances.Lock()
		defer instances.Unlock()
		instances.running = slices.DeleteFunc(instances.running, func(o *instance) bool { return o == inst })
	}
}

// The handler is installed when the package is initialized. The result exists only to allow this declaration.
var _ = installPanicHandler()

// installPanicHandler makes a guest's panic fail only that guest instead of the process. Other panics
// propagate as before.
func installPanicHandler() bool {
	others := utilruntime.PanicHandlers
	utilruntime.PanicHandlers = []func(context.Context, any){func(ctx context.Context, reason any) {
		if notifyGuests(&mailbox.Panic{Reason: reason, Stack: debug.Stack()}) {
			return
		}
		for _, f := range others {
			f(ctx, reason)
		}
		panic(reason)
	}}
	utilruntime.ReallyCrash = false // the handler above decides whether to panic again
	return true
}

// notifyGuests reports p to the running guests whose package is on its stack. It returns false if the stack
// has no guest's package.
func notifyGuests(p *mailbox.Panic) (found bool) {
	stack := string(p.Stack)
	instances.Lock()
	defer instances.Unlock()
	for pkg := range instances.knownPackages {
		if strings.Contains(stack, "\n"+pkg+".") { // a stack frame's line starts with "importpath.Function"
			found = true
			for _, inst := range instances.running {
				if inst.pkg == pkg {
					inst.onPanic(p)
				}
			}
		}
	}
	return found
}
