// Package ctrd implements the container runtime interface with containerd 1.6 or later.
// Package sandbox creates the pods' namespaces. All other state is stored in containerd
// and recovered from there after a restart.
//
// A container consists of a labelled container record, a snapshot of the same name (its
// root file system), and a task once it has started. An exited task keeps its exit code
// until Remove. State that containerd does not store is kept in these files:
//
//	DATA/pods/<sandbox>/containers/<id>/started    its modification time is the start time
//	DATA/pods/<sandbox>/containers/<id>/exit.json  the exit status
//	DATA/pods/<sandbox>/containers/<id>/message    the termination message
//	DATA/pods/<sandbox>/containers/<id>/volumes    volumes declared by the image
//	DATA/pods/<sandbox>/containers/<id>/images     images mounted as volumes
//	DATA/pods/<sandbox>/containers/<id>/binds.json in a user namespace: the sources of bind mounts
//	RUN/idmapped/<id>                              in a user namespace: mounts staged during the start
//	RUN/io/<id>/{stdin,stdout,stderr}              FIFOs, read by the keeper (the log collector)
//	RUN/blank-mounts                               see [view.Blank]
package ctrd

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/containerd/api/services/diff/v1"
	imagesapi "github.com/containerd/containerd/api/services/images/v1"
	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/content"
	contentproxy "github.com/containerd/containerd/v2/core/content/proxy"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"google.golang.org/grpc"

	"github.com/troupe-sh/troupe/internal/hang"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/keeper"
	"github.com/troupe-sh/troupe/runtime/layers"
	"github.com/troupe-sh/troupe/runtime/sandbox"
	"github.com/troupe-sh/troupe/runtime/shim/view"
)

// Logs collects container output. [keeper.Client] implements it.
type Logs interface {
	Follow(ctx context.Context, l keeper.Log) error
	Forget(ctx context.Context, id string) error
	// May returns an error if a container that needs the node's lease must not start.
	May(ctx context.Context, id string) error
}

// Config is what Connect needs.
type Config struct {
	Address      string // of containerd's socket
	Namespace    string // containerd's; troupe if empty
	RunDir       string
	DataDir      string
	CgroupParent string // /troupe if empty
	// ExclusiveCores gives Guaranteed pods their whole cores for themselves.
	ExclusiveCores bool
	Logs           Logs
	KeeperPath     string // troupe-keeper: process 1 of pods that share process IDs
	ShimPath       string // path of [container.Shim]; if empty, containerd's own shim is used
	// Runtimes maps RuntimeClass handlers to shim names, such as io.containerd.kata.v2, or to paths of
	// runc-compatible binaries.
	Runtimes  map[string]string
	Devices   container.Devices // nil: there are none
	CDIDirs   []string          // directories of CDI specs; later ones take precedence
	HostPorts container.HostPorts
	CNI       sandbox.CNI
	CertsDir  string // how to reach registries: HOST/hosts.toml, as containerd reads it
	// Peers, if not nil, returns the nodes from which a pull can fetch layers, by name.
	Peers func() map[string]http.RoundTripper
	Node  string // this node's name
	Log   *slog.Logger
	// Monitor tells a shim that hangs from one that waits for a CPU or the disk; optional.
	Monitor *hang.Monitor
	// DeviceOwnership gives a container's devices the user and group of its security context.
	DeviceOwnership bool
}

// Runtime is a [container.Runtime]. Connect makes one.
type Runtime struct {
	config       Config
	client       *client.Client
	blobs        content.Store // the raw store, without the client's wrappers
	containers   containers.Store
	tasks        tasks.TasksClient
	snapshots    snapshots.Snapshotter
	snapshotter  string
	sandboxes    *sandbox.Store
	images       *images
	events       *events
	shimGroups   shimGroups
	shimWatches  shimWatches
	startLimiter startLimiter
	cache        containerCache
	tasksListed  atomic.Bool // containerd has listed all tasks since the agent connected to it
	strays       sync.Map    // IDs of tasks without a container record, which containerd lists but does not manage
	cpuLimits    cpuLimits
	appArmor     appArmorHost
	rateLimits   rateLimits
	pullLocks    pullLocks
	keptLeases   sync.Map    // by the lease of an interrupted pull, the timer that removes it
	shimFailed   atomic.Bool // Troupe's shim cannot start on this host
	oomFloor     int         // oom_score_adj cannot go below
	blankMountNS *os.File    // the mount namespace from [view.Blank]; may be nil
}

var _ container.Runtime = (*Runtime)(nil)

// Connect connects to containerd, waiting for it until ctx is done. It must be called in the host's network
// namespace.
func Connect(ctx context.Context, c Config) (*Runtime, error) {
	c.Namespace = cmp.Or(c.Namespace, "troupe")
	if c.Monitor == nil {
		c.Monitor = hang.NewMonitor("", c.Log)
	}
	r, err := connect(ctx, c)
	if err != nil {
		return nil, fmt.Errorf("containerd at %s: %w", c.Address, err)
	}
	return r, nil
}

func connect(ctx context.Context, c Config) (_ *Runtime, err error) {
	for _, dir := range []string{filepath.Join(c.RunDir, "io"), filepath.Join(c.DataDir, "pods")} {
		if err := os.MkdirAll(dir, 0o711); err != nil {
			return nil, err
		}
	}
	// The client takes these wrappers as options, but they need its connection, so they are filled in afterwards.
	store := &boundedStore{}
	differ := &layers.Differ{}
	records := &provenImages{}
	cl, err := client.New(c.Address, client.WithDefaultNamespace(c.Namespace), client.WithTimeout(time.Second),
		client.WithExtraDialOpts([]grpc.DialOption{grpc.WithChainUnaryInterceptor(limitCall)}),
		client.WithServices(client.WithContentStore(store), client.WithDiffService(differ), client.WithImageStore(records)))
	if err != nil {
		return nil, err
	}
	r := &Runtime{config: c, client: cl, blobs: contentproxy.NewContentStore(cl.Conn()), appArmor: hostAppArmor()}
	blobs := &durableBlobs{Store: r.blobs, leases: cl.LeasesService(), log: c.Log}
	store.Store = layers.Store{Store: receiptStore{blobs}}
	differ.DiffService = client.NewDiffServiceFromClient(diff.NewDiffClient(cl.Conn().(grpc.ClientConnInterface)))
	records.Store = client.NewImageStoreFromClient(imagesapi.NewImagesClient(cl.Conn().(grpc.ClientConnInterface)))
	r.cache.groups = &r.shimGroups
	defer func() {
		if err != nil {
			r.Close()
		}
	}()
	ctx = r.withNamespace(ctx)
	if _, err := cl.IsServing(ctx); err != nil {
		return nil, translateError(err)
	}
	if r.snapshotter, err = chooseSnapshotter(ctx, cl); err != nil {
		return nil, err
	}
	if blobs.root, err = contentRoot(ctx, cl); err != nil {
		return nil, err
	}
	if err := appArmorDenied(); err != nil {
		c.Log.Warn("containers get no AppArmor profile, because the agent cannot load one in its user namespace", "error", err)
	}
	if r.oomFloor, err = oomFloor(); err != nil {
		return nil, err
	}
	r.containers = cl.ContainerService()
	r.tasks = cl.TaskService()
	r.snapshots = cl.SnapshotService(r.snapshotter)
	r.sandboxes, err = sandbox.Open(sandbox.Config{
		RunDir: c.RunDir, DataDir: c.DataDir, CgroupParent: c.CgroupParent, ExclusiveCores: c.ExclusiveCores, HostPorts: c.HostPorts, CNI: c.CNI, Log: c.Log,
	})
	if err != nil {
		return nil, err
	}
	if c.ShimPath != "" {
		if r.blankMountNS, err = view.Blank(r.blankMountNSPath()); err != nil {
			c.Log.Warn("cannot create a blank mount namespace; pod startup will slow down as the number of pods grows", "error", err)
		}
	}
	r.cpuLimits = cpuLimits{sandboxes: r.sandboxes, cache: &r.cache, log: c.Log}
	r.images = newImages(cl, r.snapshotter, r.snapshots)
	// Subscribe first, so that no change during adoption is missed.
	if r.events, err = r.listen(ctx); err != nil {
		return nil, err
	}
	r.shimWatches.open(ctx, r.watchShim)
	if err := r.adopt(ctx); err != nil {
		return nil, err
	}
	return r, nil
}

// Close closes the connection. Containers keep running.
func (r *Runtime) Close() error {
	r.shimWatches.close()
	r.stopLeaseTimers()
	if r.events != nil {
		r.events.close()
	}
	if r.sandboxes != nil {
		r.sandboxes.Close()
	}
	r.blankMountNS.Close()
	return r.client.Close()
}

func (r *Runtime) blankMountNSPath() string { return filepath.Join(r.config.RunDir, "blank-mounts") }

func (r *Runtime) withNamespace(ctx context.Context) context.Context {
	return namespaces.WithNamespace(ctx, r.config.Namespace)
}

// Version implements [container.Runtime].
func (r *Runtime) Version(ctx context.Context) (string, error) {
	v, err := r.client.Version(r.withNamespace(ctx))
	if err != nil {
		return "", fmt.Errorf("get the containerd version: %w", translateError(err))
	}
	return "containerd://" + v.Version, nil
}
