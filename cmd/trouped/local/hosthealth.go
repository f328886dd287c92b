package local

import (
	"context"

	utilwait "k8s.io/apimachinery/pkg/util/wait"

	"github.com/troupe-sh/troupe/actors/node/heartbeat"
	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/doctor"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/internal/diskprobe"
	"github.com/troupe-sh/troupe/runtime/host"
)

// hostHealth returns the inspection whose results the node reports in its Ready condition and in Events.
func (p *process) hostHealth() func(context.Context) host.Health {
	o := p.settings
	monitor := &doctor.Monitor{Probe: doctor.Machine{}, Subject: doctor.Subject{PodCIDR: o.Pods, Services: o.Services.Prefix, Role: doctor.SingleNode}}
	if p.cluster != nil {
		monitor.Subject.Role = doctor.Member
	}
	// This agent has written the one and validated the other.
	last, _, _ := o.Dirs().Read()
	handlers, _ := config.Handlers(o.Runtimes)
	monitor.NeedsRunc = last.PrivateContainerd && handlers["runc"] == ""
	return monitor.Inspect
}

// memberHealth returns the observations behind the faults that a node reports in its heartbeats.
func (p *process) memberHealth() func() heartbeat.Health {
	if p.cluster == nil {
		return nil
	}
	file := p.settings.Dirs().Lockfile()
	disk := diskprobe.New(func() error { return diskprobe.Write(file) })
	return func() (h heartbeat.Health) {
		h.DiskPending, h.DiskError = disk.Status()
		if p.raft != nil {
			leader, _ := p.raft.Leader()
			h.Disconnected = leader == ""
		} else {
			h.Disconnected = !p.cluster.remote.Status().Current
		}
		return h
	}
}

// serviceStatus returns the line for "systemctl status".
func (p *process) serviceStatus() string {
	if p.cluster != nil {
		if problem := p.agent.Heartbeats.Problem(); problem != "" {
			return "Node " + p.settings.Name + " is not ready: " + problem
		}
	}
	return "Node " + p.settings.Name + " is running"
}

// notifyReady tells systemd that the agent has started, and keeps its status line up to date.
func (p *process) notifyReady(ctx context.Context) error {
	shown := p.serviceStatus()
	if err := p.service.tell(nil, "READY=1", "STATUS="+shown); err != nil || p.service == nil || p.cluster == nil {
		return err
	}
	go utilwait.UntilWithContext(ctx, func(context.Context) {
		if status := p.serviceStatus(); status != shown && p.service.tell(nil, "STATUS="+status) == nil {
			shown = status
		}
	}, liveness.Every)
	return nil
}
