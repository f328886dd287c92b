package sim

import (
	"context"
	"fmt"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/cluster/journal/model"
	"github.com/troupe-sh/troupe/runtime/container"
)

// m is the simulated node of machine_test.go, with a fake container runtime and a model of its datastore (m.model).
// Faults record their damage in m.audit, the invariant checker, so that it does not blame the agent.

// nodeInjector injects faults from which a single node must recover. Its trace lines start with "fault:".
type nodeInjector struct {
	m           *machine
	w           *World
	lastPanic   map[string]time.Duration // the last injected panic, by actor path
	ids         int
	runtimeDown bool // containerd is unavailable
}

func newNodeInjector(m *machine) *nodeInjector {
	return &nodeInjector{m: m, w: m.w, lastPanic: map[string]time.Duration{}}
}

// act injects one random fault. Repeated entries have more weight.
func (d *nodeInjector) act() {
	pick(d.w, []func(){
		d.killContainer, d.killContainer, d.killContainer,
		d.removeContainer, d.breakSandbox, d.createStray, d.failCalls, d.failCalls,
		d.panicActor, d.panicActor, d.panicActor, d.panicActor,
		d.killAgent, d.killAgent, d.reboot,
		d.disconnect, d.dropEvents, d.loseLeadership, d.fillDisk, d.killInCall, d.editTable,
	})()
}

// healLater schedules the end of a fault.
func (d *nodeInjector) healLater(end func()) {
	d.w.AfterFunc(d.w.between(time.Millisecond, 15*time.Second), end)
}

func (d *nodeInjector) running() (all []container.Container) {
	for _, c := range d.m.audit.containers() {
		if c.State == container.Running {
			all = append(all, c)
		}
	}
	return all
}

func (d *nodeInjector) killContainer() {
	if all := d.running(); len(all) > 0 {
		c := pick(d.w, all)
		d.w.Note("fault: kill %s", c.ID)
		if d.w.Rand().IntN(4) == 0 {
			d.m.runtime.OOM(c.ID)
		} else {
			d.m.runtime.Exit(c.ID, 137)
		}
	}
}

func (d *nodeInjector) removeContainer() {
	if all := d.m.audit.containers(); len(all) > 0 {
		c := pick(d.w, all)
		d.w.Note("fault: remove %s", c.ID)
		d.m.audit.lostContainer[types.UID(c.Pod.UID)] = true
		d.m.runtime.RemoveBehind(c.ID)
	}
}

func (d *nodeInjector) breakSandbox() {
	all := d.m.audit.sandboxes()
	if len(all) == 0 {
		return
	}
	s := pick(d.w, all)
	d.m.audit.sandboxBroken(types.UID(s.Pod.UID))
	if d.w.Rand().IntN(2) == 0 || d.runtimeDown {
		d.w.Note("fault: break sandbox %s", s.ID)
		d.m.runtime.BreakSandbox(s.ID)
		return
	}
	d.w.Note("fault: remove sandbox %s", s.ID)
	d.m.audit.lostContainer[types.UID(s.Pod.UID)] = true
	if err := d.m.runtime.RemoveSandbox(context.Background(), s.ID); err != nil {
		d.w.Failf("%v", err)
	}
}

// createStray creates a sandbox, a container or files that no pod specifies.
func (d *nodeInjector) createStray() {
	if d.runtimeDown {
		return
	}
	d.ids++
	owner := container.Pod{Namespace: "default", Name: "foreign", UID: string(d.w.NewUID())}
	id, name := owner.UID, "c"
	ctx := context.Background()
	switch all := d.m.audit.sandboxes(); d.w.Rand().IntN(4) {
	case 0: // a second sandbox of a pod
		if len(all) > 0 {
			owner = pick(d.w, all).Pod
			id = fmt.Sprintf("%s.stray%d", owner.UID, d.ids)
			d.m.audit.strays[id] = true
		}
	case 1: // an extra container in a pod's sandbox
		if len(all) > 0 {
			s := pick(d.w, all)
			id, owner, name = s.ID, s.Pod, "x"
		}
	case 2:
		d.w.Note("fault: files and volumes of %s", owner.UID)
		d.m.disk.PutLog(types.UID(owner.UID), "/logs/"+owner.UID)
		d.m.volumes.Put(types.UID(owner.UID))
		return
	}
	if name == "c" {
		if _, err := d.m.runtime.RunSandbox(ctx, container.SandboxSpec{ID: id, Pod: owner}); err != nil {
			return // the network is not configured yet
		}
	}
	// The attempt number starts above 100 to avoid the IDs of real containers. The image deaf:1 ignores SIGTERM.
	c := container.Spec{ID: fmt.Sprintf("%s.%s.%d", owner.UID, name, 100+d.ids), Sandbox: id, Pod: owner, Name: name, Image: "deaf:1"}
	d.w.Note("fault: create %s in %s", c.ID, id)
	d.m.audit.strays[c.ID] = true
	if err := d.m.runtime.Create(ctx, c); err != nil {
		return // a broken sandbox
	}
	if err := d.m.runtime.Start(ctx, c.ID); err != nil {
		d.w.Failf("%v", err)
	}
}

// failCalls makes a fraction of the node's calls to its runtime, disk and kernel fail.
func (d *nodeInjector) failCalls() {
	f := faults{before: d.w.Rand().Float64() * 0.5, after: d.w.Rand().Float64() * 0.5}
	d.w.Note("fault: calls fail %.2f", f)
	d.m.faults = f
	d.healLater(func() { d.m.faults = faults{} })
}

// panicActor makes a random actor panic, but stays below the restart limits, which package supervise tests itself. One
// panic per actor in 3 minutes is fewer than the permitted 5 in 10 minutes.
func (d *nodeInjector) panicActor() {
	if !d.m.host.Up() {
		return
	}
	var all []string
	control, node := d.m.agent.Control(), d.m.agent.Machine()
	for _, r := range []*supervise.Running{control, node} {
		if r == nil {
			continue
		}
		for _, a := range r.Actors() {
			parent := a.Path[:max(strings.LastIndex(a.Path, "/"), 0)]
			if parent == "" {
				continue
			}
			if at, ok := d.lastPanic[a.Path]; !ok || d.w.now-at > 3*time.Minute {
				all = append(all, a.Path)
			}
		}
	}
	if len(all) == 0 {
		return
	}
	path := pick(d.w, all)
	d.lastPanic[path] = d.w.now
	r := node
	if strings.HasPrefix(path, "control/") {
		r = control
	}
	d.w.Note("fault: %s will panic", path)
	if err := r.Fail(path); err != nil {
		d.w.Failf("%v", err)
	}
}

func (d *nodeInjector) killAgent() { d.restartAgent(d.m.kill) }

func (d *nodeInjector) reboot() { d.restartAgent(d.m.reboot) }

// restartAgent stops the agent by calling how, and starts it after a delay.
func (d *nodeInjector) restartAgent(how func()) {
	if !d.m.host.Up() {
		return
	}
	how()
	d.healLater(d.m.start)
}

// killInCall kills the agent during one of its next 12 calls to the runtime, disk or kernel.
func (d *nodeInjector) killInCall() {
	if !d.m.host.Up() || d.m.killAt > 0 {
		return
	}
	d.m.killAt = 1 + d.w.Rand().IntN(12)
	d.m.died = func() { d.healLater(d.m.start) }
}

func (d *nodeInjector) disconnect() {
	if d.runtimeDown {
		return
	}
	d.runtimeDown = true
	d.w.Note("fault: containerd is gone")
	d.m.runtime.Disconnect()
	d.healLater(d.connect)
}

func (d *nodeInjector) connect() {
	if d.runtimeDown {
		d.runtimeDown = false
		d.w.Note("fault: containerd is back")
		d.m.runtime.Reconnect()
	}
}

// dropEvents drops runtime events for a while, and then reports the gap.
func (d *nodeInjector) dropEvents() {
	if d.m.dropping || d.runtimeDown {
		return
	}
	d.w.Note("fault: events are lost")
	d.m.dropping = true
	d.healLater(func() {
		d.m.dropping = false
		if !d.runtimeDown {
			d.m.runtime.Disconnect()
			d.m.runtime.Reconnect() // emits a Gap event
		}
	})
}

// loseLeadership deposes the leader now, or during its next write. That write has one of three fates: it is lost,
// committed, or committed in the next term.
func (d *nodeInjector) loseLeadership() {
	d.w.Note("fault: depose")
	if d.w.Rand().IntN(2) == 0 {
		d.m.model.Depose()
		return
	}
	d.m.model.Lose(model.Fate(d.w.Rand().IntN(3)))
}

func (d *nodeInjector) fillDisk() {
	d.w.Note("fault: the disk is full")
	d.m.model.SetFull(true)
	d.healLater(func() { d.m.model.SetFull(false) })
}

// quiesce ends all faults.
func (d *nodeInjector) quiesce() {
	d.m.killAt = 0
	d.w.Run(16 * time.Second) // longer than any delay of healLater
	d.connect()
	d.m.model.SetFull(false)
	d.m.model.SetFaults(model.Faults{})
	d.w.Note("fault: all have ended")
	if !d.m.host.Up() || d.m.dropping || d.m.faults != (faults{}) {
		d.w.Failf("a fault is still active after quiesce")
	}
}
