package nodehost

import (
	"context"

	"github.com/troupe-sh/troupe/actors/node/heartbeat"
	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/doctor"
	"github.com/troupe-sh/troupe/agent/nodehealth"
	"github.com/troupe-sh/troupe/internal/diskprobe"
	"github.com/troupe-sh/troupe/runtime/host"
)

// hostHealth returns the inspection whose results the node reports in its Ready condition and in Events.
func (n *Node) hostHealth() func(context.Context) host.Health {
	o := n.Settings
	monitor := &doctor.Monitor{Probe: doctor.Machine{}, Subject: doctor.Subject{PodCIDR: o.Pods, Services: o.Services.Prefix, Role: doctor.SingleNode, Network: o.Network}}
	if n.Cluster != nil {
		monitor.Subject.Role = doctor.Member
	}
	// Neither fails: this agent has written the file and validated the setting.
	last, _, _ := o.Dirs().Read()
	handlers, _ := config.Handlers(o.Runtimes)
	monitor.NeedsRunc = last.PrivateContainerd && handlers["runc"] == ""
	return func(ctx context.Context) host.Health {
		h := monitor.Inspect(ctx)
		h.Warnings = append(n.failedServices(), h.Warnings...)
		h.Warnings = append(h.Warnings, n.hangWarnings()...)
		n.lastHealth.Store(&h)
		return h
	}
}

// failedServices warns of the host services whose immediate retry has failed too.
func (n *Node) failedServices() (warnings []host.Warning) {
	for _, s := range n.Agent.Host.Actors() {
		if nodehealth.HasFailed(s) {
			warnings = append(warnings, host.Warning{Reason: "HostServiceFailed", Message: s.Path + " has failed: " + s.LastFailure, Repeat: true})
		}
	}
	return warnings
}

// hangWarnings returns the recent events about hung processes. The node writes each of them once.
func (n *Node) hangWarnings() (warnings []host.Warning) {
	if n.Monitor == nil {
		return nil
	}
	for _, e := range n.Monitor.Events() {
		warnings = append(warnings, host.Warning{Reason: e.Reason, Message: e.Message})
	}
	return warnings
}

// memberHealth returns the observations behind the faults that a node reports in its heartbeats.
func (n *Node) memberHealth() func() heartbeat.Health {
	if n.Cluster == nil {
		return nil
	}
	file := n.Settings.Dirs().Lockfile()
	disk := diskprobe.New(func() error { return diskprobe.Write(file) })
	return func() (h heartbeat.Health) {
		h.DiskPending, h.DiskError = disk.Status()
		h.Disconnected = n.Replica.Disconnected()
		return h
	}
}
