// Package teardown stops an agent and its pods, and removes what the agent created on the
// host. It works from the agent's directories and saved settings, so the agent need not be running.
package teardown

import (
	"context"
	"time"
)

// level is the extent of a teardown. A purge includes all steps of a stop.
type level int

const (
	stop  level = iota // removes only what "troupe up" re-creates
	purge              // removes the node permanently
)

// steps undo everything that an agent creates on its host. They run in this order.
var steps = []struct {
	level  level
	remove func(*removal, context.Context) error
}{
	{stop, (*removal).removeFloatingAddresses},
	{stop, (*removal).thawPods},
	{stop, (*removal).stopVolumeUsers},
	{stop, (*removal).stopContainers},
	{purge, (*removal).removeNamespace}, // containerd's, with images and layers
	{stop, (*removal).stopProcesses},
	{stop, (*removal).removeMeshInterface},
	{stop, (*removal).killPodProcesses},
	{stop, (*removal).detachPods},
	{stop, (*removal).unmountHostLogs},
	{stop, (*removal).unmountPodVolumes},
	{stop, (*removal).unmountPersistentVolumes},
	{stop, (*removal).unmountSocketDirs},
	{purge, (*removal).cleanKubeletDir},
	{stop, (*removal).removeRunDir},
	{purge, (*removal).removeCgroups},
	{purge, (*removal).cleanRuncState},
	{purge, (*removal).removeNetwork}, // rules, tables, routes and links
	{purge, (*removal).removeDataDir},
}

// removal is one run of the steps.
type removal struct {
	*Agent
	level   level
	grace   time.Duration // between SIGTERM and SIGKILL for containers
	stopped int           // number of containers that were running
}

func (r *removal) run(ctx context.Context, extent level) error {
	r.level = extent
	for _, step := range steps {
		if step.level > extent {
			continue
		}
		if err := step.remove(r, ctx); err != nil {
			return err
		}
	}
	return nil
}

// Stop stops the containers and then the agent's processes, and removes the runtime state that a reboot
// would clear. It returns the number of containers that were running.
func (a *Agent) Stop(ctx context.Context, grace time.Duration) (containers int, err error) {
	r := removal{Agent: a, grace: grace}
	err = r.run(ctx, stop)
	return max(r.stopped, a.runningBefore), err
}

// Purge removes everything that the agent created. It changes the network only if this process is in the network
// namespace that the agent ran in (a.Here).
func (a *Agent) Purge(ctx context.Context, grace time.Duration) error {
	r := removal{Agent: a, grace: grace}
	return r.run(ctx, purge)
}

// PurgeEarly removes the directories of an agent that never finished starting, and so created nothing
// else. It refuses directories that do not belong to an agent.
func (a *Agent) PurgeEarly() error {
	if err := a.Dirs.Own(); err != nil { // fails if they contain unrelated files
		return err
	}
	if err := removeMounted(a.Dirs.Run); err != nil {
		return err
	}
	return a.removeData()
}
