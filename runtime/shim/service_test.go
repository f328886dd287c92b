package shim

import (
	"sync/atomic"
	"testing"
)

// A container is deleted (forget) while an exec in it is still starting. Before the shim exits, awaitDiscards must
// wait until that start has been canceled and has finished, or runc would be left behind.
func TestTheShimOutlivesTheExecStartsOfADeletedContainer(t *testing.T) {
	s := newService("test", nil, nil, "")
	p := newProcess(runc{id: "container"}, nil, "probe", streams{})
	if err := s.add(p); err != nil {
		t.Fatal(err)
	}
	var killed atomic.Bool
	p.lifecycle.Lock() // as a start does while runc runs
	go func() {
		defer p.lifecycle.Unlock()
		<-p.startCtx.Done()
		killed.Store(true)
	}()
	// An empty exec ID means the container's main process. "probe" above is the ID of the exec.
	s.forget("container", "")
	s.awaitDiscards()
	if !killed.Load() {
		t.Error("the shim would exit while runc runs")
	}
}
