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

// instance is one run of a guest, registered to be notified of its panics. These occur on the controller's own
// goroutines, where only Kubernetes' crash handler can recover them.
type instance struct {
	pkg    string // the controller's import path
	failed func(*mailbox.Panic)
}

var instances struct {
	sync.Mutex
	now   []*instance
	known map[string]bool // packages of all guests that ever ran, because goroutines can briefly outlive a guest
}

// register subscribes l to panics in its package until end is called.
func (l *instance) register() (end func()) {
	instances.Lock()
	defer instances.Unlock()
	if instances.known == nil {
		instances.known = map[string]bool{}
	}
	instances.known[l.pkg] = true
	instances.now = append(instances.now, l)
	return func() {
		instances.Lock()
		defer instances.Unlock()
		instances.now = slices.DeleteFunc(instances.now, func(o *instance) bool { return o == l })
	}
}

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
	utilruntime.ReallyCrash = false
	return true
}

// notifyGuests reports p to the running guests whose package is on its stack. It returns false if the stack
// has no guest's package.
func notifyGuests(p *mailbox.Panic) (found bool) {
	stack := string(p.Stack)
	instances.Lock()
	defer instances.Unlock()
	for within := range instances.known {
		if strings.Contains(stack, "\n"+within+".") {
			found = true
			for _, l := range instances.now {
				if l.pkg == within {
					l.failed(p)
				}
			}
		}
	}
	return found
}
