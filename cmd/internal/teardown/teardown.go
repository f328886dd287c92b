// Package teardown stops an agent and its pods, and removes what the agent created on the
// host. It works from the agent's directories and saved settings, so the agent need not be running.
package teardown

import (
	"context"
	"time"
)

// occasion is when a thing goes: what goes at a stop goes at a purge too.
type occasion int

const (
	stop  occasion = iota // "troupe up" makes it again
	purge                 // the agent is not to come back
)

// things are all that an agent makes on its machine, in the order in which they go.
var things = []struct {
	goes   occasion
	remove func(*removal, context.Context) error
}{
	{stop, (*removal).floatingAddresses},
	{stop, (*removal).pauses},
	{stop, (*removal).containers},
	{purge, (*removal).namespace}, // containerd's, with images and layers
	{stop, (*removal).processes},
	{stop, (*removal).meshInterface},
	{stop, (*removal).podProcesses},
	{stop, (*removal).attachments},
	{stop, (*removal).hostLogs},
	{stop, (*removal).volumes},
	{stop, (*removal).storage},
	{purge, (*removal).kubeletDir},
	{stop, (*removal).runDir},
	{purge, (*removal).cgroups},
	{purge, (*removal).runcState},
	{purge, (*removal).network}, // rules, tables, routes and links
	{purge, (*removal).dataDir},
}

// removal is one way through the things.
type removal struct {
	*Agent
	on      occasion
	grace   time.Duration // that containers have after SIGTERM
	stopped int           // containers that ran
}

func (r *removal) run(ctx context.Context, on occasion) error {
	r.on = on
	for _, t := range things {
		if t.goes > on {
			continue
		}
		if err := t.remove(r, ctx); err != nil {
			return err
		}
	}
	return nil
}

// Stop ends the containers, then the processes that served them, and lets go
// of what does not survive a reboot. It returns the number of containers that ran.
func (a *Agent) Stop(ctx context.Context, grace time.Duration) (containers int, err error) {
	r := removal{Agent: a, grace: grace}
	err = r.run(ctx, stop)
	return r.stopped, err
}

// Purge removes everything; in the network only if this is the namespace that
// the agent ran in.
func (a *Agent) Purge(ctx context.Context, grace time.Duration) error {
	r := removal{Agent: a, grace: grace}
	return r.run(ctx, purge)
}

// PurgeEarly removes the directories of an agent that never came up: it made
// nothing else. What is not an agent's stays.
func (a *Agent) PurgeEarly() error {
	if err := a.Dirs.Own(); err != nil {
		return err
	}
	if err := removeMounted(a.Dirs.Run); err != nil {
		return err
	}
	return a.removeData()
}
