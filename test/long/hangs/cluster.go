package hangs

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

// settings keep a node Ready on a busy machine. All other timeouts have their defaults.
const settings = "failure: {silence: 30s, election: 2s}"

// cluster is one server and any number of workers. Faults affect its last node, the victim.
type cluster struct {
	setup setup

	network  *lab.Switch
	hosts    []*lab.Host
	api      *kubernetes.Clientset
	certsDir string    // configures the nodes' image registries
	runcDir  string    // has the victim's runc wrapper and its faults
	disk     *lab.Disk // the victim's, with setup.ownDisk
	trigger  string    // the file that blocks the actor of setup.stuckActor

	bystanders
}

func (c *cluster) start(t *testing.T, size int) {
	c.network = lab.NewSwitch(t)
	c.certsDir = t.TempDir()
	lab.Form(t, 1, size-1, func(i int) *lab.Host {
		options := lab.Options{
			Name: fmt.Sprint("m", i+1), Switch: c.network, Programs: harness.Programs(t), Settings: settings, Restart: true,
			Flags: append([]string{"--certs-dir", c.certsDir}, c.setup.flags...),
		}
		isVictim := i == size-1
		if isVictim {
			c.prepareVictim(t, &options)
		}
		if i == 0 && c.setup.wireGuard {
			options.Flags = append(options.Flags, "--wireguard")
		}
		h := lab.NewHost(t, options)
		h.Options.Flags = append(h.Options.Flags, "--advertise", h.Addr.String())
		c.hosts = append(c.hosts, h)
		if isVictim && c.setup.hostContainerd {
			h.Options.Containerd.MoveTo(h)
		}
		if isVictim && c.setup.smallMemory {
			must.Succeed(t, cgroup.Make("/"+h.Cgroup, container.Resources{Memory: podMemory}))
		}
		if isVictim && c.setup.wireGuard {
			startWireGuardGo(t, h)
		}
		return h
	})
	c.api = c.hosts[0].Client()
	c.hosts[0].LoadImages("busybox")
}

func (c *cluster) prepareVictim(t *testing.T, options *lab.Options) {
	c.runcDir = wrapRunc(t)
	options.Env = []string{"PATH=" + c.runcDir + ":" + os.Getenv("PATH")}
	options.RunTmpfs = c.setup.runTmpfs
	if c.setup.ownDisk {
		c.disk = lab.NewDisk(t)
		options.DataDir = filepath.Join(c.disk.Dir, "data")
	}
	if c.setup.stuckActor {
		c.trigger = filepath.Join(t.TempDir(), "trigger")
		options.Programs = lab.StuckActorPrograms(t)
		options.Env = append(options.Env, "STUCK_ACTOR_TRIGGER="+c.trigger)
	}
	if c.setup.hostContainerd {
		options.Containerd = lab.StartContainerd(t)
	}
}

// startWireGuardGo starts troupe-wireguard as an earlier agent would have. The agent adopts it, even if the
// kernel has WireGuard, and "troupe down" stops it.
func startWireGuardGo(t *testing.T, h *lab.Host) {
	sum := sha256.Sum256([]byte(h.Run))
	process := h.Command(context.Background(), filepath.Join(h.Options.Programs, string(wireGuardGo)),
		"--run-dir", h.Run, "--interface", pathset.MeshName, "--socket", fmt.Sprintf("troupe-%x", sum[:4]), "--port=51820")
	stderr := must.Get(process.StderrPipe())(t)
	must.Succeed(t, process.Start())
	failure := must.Get(io.ReadAll(stderr))(t) // it closes the pipe when it is ready
	go func() { _ = process.Wait() }()
	if len(failure) > 0 {
		t.Fatalf("%s: %s", wireGuardGo, failure)
	}
}
