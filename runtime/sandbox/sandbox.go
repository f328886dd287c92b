// Package sandbox creates the resources that a pod's containers share, without a pause
// container: network, IPC and UTS namespaces pinned by bind mounts, interfaces from the
// built-in network or from CNI plugins, /dev/shm, the pod's cgroup, and the files /etc/hosts,
// /etc/resolv.conf and /etc/hostname.
//
// All state can be recovered from these files after the agent crashes at any point:
//
//	DATA/pods/<id>/sandbox.json    the sandbox specification and the pod IPs
//	DATA/pods/<id>/{etc-hosts,resolv.conf,hostname}
//	DATA/addresses/<address>       a symbolic link to the ID of the sandbox with that IP
//	DATA/cni/<id>                  see package cni
//	RUN/netns/<id>/{net,ipc,uts}   pinned namespaces
//	RUN/netns/<id>/user            the pinned user namespace, with hostUsers: false
//	RUN/netns/<id>/shm             the pod's /dev/shm
package sandbox

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/cni"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Config configures a Store.
type Config struct {
	RunDir, DataDir string
	CgroupParent    string              // /troupe if empty
	ExclusiveCores  bool                // Guaranteed pods get their whole cores for themselves
	HostPorts       container.HostPorts // installs the rules that forward host ports to pods
	CNI             CNI
	Log             *slog.Logger
}

// Store manages a node's sandboxes. It is safe for concurrent use.
type Store struct {
	config       Config
	host         *netlink.Handle // in the host's network namespace
	hostNS       int             // a descriptor of that namespace
	sandboxLocks locks
	podNetwork   podNetwork
	plugins      *cni.Plugins
	addresses    *addresses
	cores        *cgroup.Cores // nil without ExclusiveCores
	strays       sync.Map      // unexpected directory entries that were already logged
	stopWatch    func()        // stops watchRules

	allocating sync.Mutex // held from choosing a range of user IDs until it is recorded

	mu  sync.Mutex
	net network
}

// Paths locates what a sandbox's containers share. An empty namespace path means the host's namespace.
type Paths struct {
	Net, IPC, UTS, User         string
	Shm                         string
	Hosts, ResolvConf, Hostname string
	Cgroup                      string // the pod's cgroup
}

// record is a sandbox's stored state, in DATA/pods/<id>/sandbox.json.
type record struct {
	Spec  container.SandboxSpec
	Addr  netip.Addr
	Addr6 netip.Addr `json:",omitzero"`
	// HostRoot is the first of the host IDs that its user namespace maps; 0: it has none.
	HostRoot uint32       `json:",omitempty"`
	Plugins  *pluginState `json:",omitempty"`
}

// addrs returns the sandbox's addresses, IPv4 first.
func (r record) addrs() []netip.Addr {
	return slices.DeleteFunc([]netip.Addr{r.Addr, r.Addr6}, func(a netip.Addr) bool { return !a.IsValid() })
}

// validName matches IDs that are safe in file, link and cgroup names, and that containerd accepts.
var validName = regexp.MustCompile(`^[A-Za-z0-9]+(?:[._-][A-Za-z0-9]+)*$`)

func validID(id string) bool { return len(id) <= 128 && validName.MatchString(id) }

// Open loads the existing sandboxes. It must be called in the host's network namespace.
func Open(c Config) (*Store, error) {
	c.CgroupParent = cmp.Or(c.CgroupParent, "/troupe")
	s := &Store{config: c}
	for _, dir := range []string{s.pinsDir(), s.podsDir()} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return nil, fmt.Errorf("open sandboxes: %w", err)
		}
	}
	var err error
	if s.addresses, err = openAddresses(filepath.Join(c.DataDir, "addresses")); err != nil {
		return nil, fmt.Errorf("open sandboxes: %w", err)
	}
	if s.cores, err = s.openCores(); err != nil {
		return nil, err
	}
	s.plugins, err = cni.Open(cni.Config{DataDir: c.DataDir, NetnsDir: c.CNI.NetnsDir, BinDirs: c.CNI.BinDirs, Timeout: c.CNI.Timeout, Log: c.Log})
	if err != nil {
		return nil, fmt.Errorf("open sandboxes: %w", err)
	}
	s.podNetwork = builtinNetwork{s}
	if c.CNI.ConfDir != "" {
		s.podNetwork = pluginNetwork{s}
		if err := s.plugins.ShareNetnsDir(); err != nil { // before a plugin's daemon mounts it
			return nil, fmt.Errorf("open sandboxes: %w", err)
		}
	}
	if s.host, err = netlink.NewHandle(unix.NETLINK_ROUTE); err != nil {
		return nil, fmt.Errorf("open sandboxes: netlink: %w", err)
	}
	if s.hostNS, err = unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0); err != nil {
		s.host.Close()
		return nil, fmt.Errorf("open sandboxes: open the agent's network namespace: %w", err)
	}
	if s.stopWatch, err = watchRules(s.rulesChanged); err != nil {
		s.host.Close()
		return nil, errors.Join(fmt.Errorf("open sandboxes: watch routing rules: %w", err), unix.Close(s.hostNS))
	}
	return s, nil
}

// Close releases the Store's handles. The sandboxes remain.
func (s *Store) Close() {
	s.stopWatch()
	s.plugins.Close()
	s.host.Close()
	_ = unix.Close(s.hostNS)
}

// podsDir and pinsDir contain the podDir and the pinDir of every sandbox.
func (s *Store) podsDir() string { return s.podDir("") }
func (s *Store) pinsDir() string { return s.pinDir("") }

func (s *Store) podDir(id string) string { return filepath.Join(s.config.DataDir, "pods", id) }
func (s *Store) pinDir(id string) string { return pinDir(s.config.RunDir, id) }

func pinDir(runDir, id string) string { return filepath.Join(runDir, "netns", id) }

// NetworkNamespace returns the path at which the network namespace of a sandbox is pinned.
func NetworkNamespace(runDir, id string) string { return filepath.Join(pinDir(runDir, id), "net") }

// Paths returns the paths that Run uses for a sandbox.
func (s *Store) Paths(spec container.SandboxSpec) Paths {
	p := Paths{
		Hosts:      filepath.Join(s.podDir(spec.ID), "etc-hosts"),
		ResolvConf: filepath.Join(s.podDir(spec.ID), "resolv.conf"),
		Hostname:   filepath.Join(s.podDir(spec.ID), "hostname"),
		Shm:        "/dev/shm",
		Cgroup:     cgroup.Path(s.config.CgroupParent, qos(spec), spec.ID),
	}
	if !spec.HostNetwork {
		p.Net = NetworkNamespace(s.config.RunDir, spec.ID)
		p.UTS = filepath.Join(s.pinDir(spec.ID), "uts")
	}
	if spec.UserNamespace {
		p.User = filepath.Join(s.pinDir(spec.ID), "user")
	}
	if !spec.HostIPC {
		p.IPC = filepath.Join(s.pinDir(spec.ID), "ipc")
		p.Shm = filepath.Join(s.pinDir(spec.ID), "shm")
	}
	return p
}

func qos(spec container.SandboxSpec) string {
	return cmp.Or(spec.QOS, "BestEffort")
}

// Run creates or repairs a sandbox. livePID returns the PID of a process in it, or 0. Lost pins are restored
// from that process, so that containers need not restart.
func (s *Store) Run(ctx context.Context, spec container.SandboxSpec, livePID func() uint32) (container.Sandbox, error) {
	if !validID(spec.ID) {
		return container.Sandbox{}, fmt.Errorf("sandbox ID %q: %w", spec.ID, container.ErrInvalid)
	}
	defer s.sandboxLocks.lock(spec.ID)()
	rec, err := s.run(ctx, spec, livePID)
	if errors.Is(err, container.ErrNoPodNetwork) { // it concerns the node, not this sandbox
		return container.Sandbox{}, err
	}
	if err != nil {
		return container.Sandbox{}, fmt.Errorf("sandbox %s: %w", spec.ID, err)
	}
	return s.toSandbox(rec, true), nil
}

func (s *Store) run(ctx context.Context, spec container.SandboxSpec, livePID func() uint32) (record, error) {
	old, oldRaw, err := s.readRecord(spec.ID)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.config.Log.Warn("re-creating a sandbox whose record is unreadable", "sandbox", spec.ID, "error", err)
	}
	rec := record{Spec: spec, HostRoot: old.HostRoot}
	if spec.UserNamespace && (spec.HostNetwork || spec.HostIPC || spec.HostPID) {
		return rec, fmt.Errorf("hostUsers: false cannot be combined with hostNetwork, hostIPC or hostPID: %w", container.ErrInvalid)
	}
	n := s.network()
	var plan pluginPlan
	var reset bool
	if !spec.HostNetwork {
		if plan, reset, err = s.planNetwork(&rec, old, n, livePID); err != nil {
			return rec, err
		}
	}
	// The host port rules may have been flushed. A pod without host ports has none.
	finish := func() error {
		if len(spec.HostPorts)+len(old.Spec.HostPorts) == 0 {
			return s.assignExclusiveCPUs(spec)
		}
		return errors.Join(s.assignExclusiveCPUs(spec), s.syncHostPorts(rec))
	}
	// Fast path: the sandbox is unchanged and intact.
	if raw, err := json.Marshal(rec); err == nil && bytes.Equal(raw, oldRaw) && s.ready(rec) {
		// An agent that was killed while it killed a container may have lifted the limit.
		if err := cgroup.LimitCPU(s.Paths(spec).Cgroup, spec.Resources.CPUQuota); err != nil {
			s.config.Log.Warn("cannot restore the CPU limit of a pod; it keeps running without one", "pod", spec.ID, "error", err)
		}
		return rec, finish()
	}
	if !spec.HostNetwork && !n.configured() { // the address was not checked, and may be of an earlier pod CIDR
		return rec, errNotConfigured
	}
	if err := s.createRecord(&rec); err != nil {
		return rec, err
	}
	if reset {
		if err := s.resetInterfaces(ctx, old, spec.ID, livePID); err != nil {
			return rec, err
		}
	}
	cgroupCreated := make(chan error, 1)
	go func() { cgroupCreated <- cgroup.Make(s.Paths(spec).Cgroup, spec.Resources) }()
	err = s.writeFiles(rec)
	if err == nil {
		err = s.pin(rec, n, livePID)
	}
	if err := errors.Join(err, <-cgroupCreated); err != nil {
		return rec, err
	}
	if len(plan.networks) > 0 {
		if err := s.attach(ctx, &rec, plan); err != nil {
			return rec, err
		}
	}
	return rec, finish()
}

// planNetwork sets the addresses of r that are already known, and returns the plugins that must be called.
// reset means that what plugins did earlier must be undone first. An intact sandbox needs neither.
func (s *Store) planNetwork(r *record, old record, n network, livePID func() uint32) (plan pluginPlan, reset bool, err error) {
	r.Addr, r.Addr6 = old.Addr, old.Addr6
	involvesPlugins := old.Plugins != nil || s.podNetwork.usesPlugins() || len(r.Spec.Attachments) > 0 || s.plugins.Has(r.Spec.ID)
	if involvesPlugins {
		if s.keepsInterfaces(old, livePID) {
			r.Plugins = old.Plugins
		} else {
			reset = true
		}
	}
	if err := s.podNetwork.assignAddresses(r, n, livePID); err != nil {
		return plan, false, err
	}
	if r.Plugins != nil && r.Addr != old.Addr { // assignAddresses has replaced the namespace
		r.Plugins = nil
		reset = true
	}
	if !reset {
		r.Spec.Attachments = old.Spec.Attachments
		return plan, false, nil
	}
	if !n.configured() {
		return plan, false, errNotConfigured
	}
	plan, err = s.planPlugins(*r, n)
	if len(plan.networks) > 0 {
		r.Plugins = &pluginState{}
	}
	return plan, true, err
}

// createRecord writes the record of a sandbox that is about to be created or repaired.
func (s *Store) createRecord(r *record) (err error) {
	if r.Spec.UserNamespace && r.HostRoot == 0 {
		s.allocating.Lock()
		defer s.allocating.Unlock()
		if r.HostRoot, err = s.findFreeIDRange(); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(s.podDir(r.Spec.ID), 0o755); err != nil {
		return err
	}
	return s.writeRecord(*r)
}

// writeRecord does not sync: after a power failure the sandbox is re-created anyway.
func (s *Store) writeRecord(r record) error {
	raw, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return atomicfile.Write(s.recordPath(r.Spec.ID), raw, 0o600)
}

func (s *Store) toSandbox(r record, ready bool) container.Sandbox {
	view := container.Sandbox{
		ID: r.Spec.ID, Pod: r.Spec.Pod, Addr: r.Addr, Addr6: r.Addr6, Ready: ready, LacksIPv6: ready && s.podNetwork.lacksIPv6(r), Resources: r.Spec.Resources,
	}
	if r.Plugins != nil {
		view.Attached, view.Warning = r.Plugins.Attached, r.Plugins.Warning
	}
	return view
}

func (s *Store) recordPath(id string) string { return filepath.Join(s.podDir(id), "sandbox.json") }

// readRecord returns a sandbox's stored state, both decoded and as JSON.
func (s *Store) readRecord(id string) (record, []byte, error) {
	var r record
	raw, err := os.ReadFile(s.recordPath(id))
	if err != nil {
		return r, nil, err
	}
	if err := json.Unmarshal(raw, &r); err != nil {
		return record{}, nil, err
	}
	return r, raw, nil
}

// Spec returns a sandbox's spec and whether it is ready. The error is ErrNotFound for an unknown ID.
func (s *Store) Spec(id string) (container.SandboxSpec, bool, error) {
	rec, _, err := s.readRecord(id)
	if errors.Is(err, fs.ErrNotExist) {
		return container.SandboxSpec{}, false, fmt.Errorf("sandbox %s: %w", id, container.ErrNotFound)
	}
	if err != nil {
		return container.SandboxSpec{}, false, fmt.Errorf("sandbox %s: %w", id, err)
	}
	return rec.Spec, s.ready(rec), nil
}

// Describe returns the stored spec and IPv4 address of a sandbox, without inspecting it.
func (s *Store) Describe(id string) (container.SandboxSpec, netip.Addr, error) {
	rec, _, err := s.readRecord(id)
	if err != nil {
		return rec.Spec, rec.Addr, fmt.Errorf("sandbox %s: %w", id, err)
	}
	return rec.Spec, rec.Addr, nil
}

// ready reports whether everything that the sandbox's containers need exists.
func (s *Store) ready(r record) bool {
	if r.Plugins != nil && !r.Plugins.Done {
		return false
	}
	p := s.Paths(r.Spec)
	for _, pin := range []string{p.Net, p.IPC, p.UTS, p.User} {
		if pin != "" && !pinned(pin) {
			return false
		}
	}
	if !r.Spec.HostIPC && !mountedShm(p.Shm) {
		return false
	}
	for _, file := range []string{p.Hosts, p.ResolvConf, p.Hostname} {
		if _, err := os.Stat(file); err != nil {
			return false
		}
	}
	return cgroup.Exists(p.Cgroup) && (r.Spec.HostNetwork || s.podNetwork.connected(r))
}

// List returns all sandboxes, including partly created or removed ones. It also repairs the host's part of the pod
// network and the host port rules, and retries the CNI command DEL for abandoned attachments in the background.
func (s *Store) List() ([]container.Sandbox, error) {
	if err := s.restoreHostNetwork(); err != nil {
		return nil, fmt.Errorf("inspect the pod network: %w", err)
	}
	s.plugins.RetryAbandoned()
	found := map[string]bool{}
	for _, dir := range []string{s.pinsDir(), s.podsDir()} {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, fmt.Errorf("list sandboxes: %w", err)
		}
		for _, e := range entries {
			found[e.Name()] = true
		}
	}
	groups, err := cgroup.Pods(s.config.CgroupParent)
	if err != nil {
		return nil, fmt.Errorf("list sandboxes: %w", err)
	}
	for id := range groups {
		found[id] = true
	}
	for _, id := range slices.Concat(s.addresses.owners(), s.plugins.Sandboxes()) {
		found[id] = true
	}
	if err := s.syncHostPorts(record{}); err != nil { // for no pod, this only deletes orphaned rules
		s.config.Log.Warn("cannot delete host port rules that belong to no pod", "error", err)
	}
	var all []container.Sandbox
	for _, id := range slices.Sorted(maps.Keys(found)) {
		if !validID(id) {
			if _, logged := s.strays.LoadOrStore(id, true); !logged {
				s.config.Log.Warn("unexpected entry in the sandbox directories: remove it manually", "name", id, "directories", []string{s.pinsDir(), s.podsDir()})
			}
			continue
		}
		rec, _, err := s.readRecord(id)
		switch {
		case err == nil:
			rec.Spec.ID = id
			s.restoreSourceChecks(id)
			isReady := s.ready(rec)
			if isReady && len(rec.Spec.HostPorts) > 0 {
				s.restoreHostPorts(id)
			}
			all = append(all, s.toSandbox(rec, isReady))
		case groups[id] == "" && !s.addresses.has(id) && !s.plugins.Has(id) && !exists(s.pinDir(id)):
			// A directory with only volumes is not a sandbox.
		default: // partly created or removed
			all = append(all, container.Sandbox{ID: id, Pod: container.Pod{UID: id}})
		}
	}
	return all, nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// Remove removes whatever exists of a sandbox. Its containers must already be removed.
func (s *Store) Remove(ctx context.Context, id string) error {
	if !validID(id) {
		return fmt.Errorf("remove sandbox %q: %w", id, container.ErrInvalid)
	}
	defer s.sandboxLocks.lock(id)()
	if err := s.remove(ctx, id); err != nil {
		return fmt.Errorf("remove sandbox %s: %w", id, err)
	}
	return nil
}

func (s *Store) remove(ctx context.Context, id string) error {
	// Delete the record last, so that an interrupted Remove is retried.
	rec, _, err := s.readRecord(id)
	if err != nil || len(rec.Spec.HostPorts) > 0 { // without a record, assume that it has host ports
		if err := s.syncHostPorts(record{Spec: container.SandboxSpec{ID: id}}); err != nil {
			return err
		}
	}
	if err := s.detach(ctx, id, rec); err != nil {
		return err
	}
	if err := s.deleteVeth(id); err != nil {
		return err
	}
	if err := s.unpin(id); err != nil {
		return err
	}
	classes := []string{qos(rec.Spec)}
	if err != nil { // the record is unreadable, so the QoS class is unknown
		classes = cgroup.Classes
	}
	for _, class := range classes {
		group := cgroup.Path(s.config.CgroupParent, class, id)
		if err := errors.Join(cgroup.Remove(group), cgroup.Weigh(group)); err != nil { // Weigh updates the CPU weight of the QoS class
			return err
		}
		if err := s.cores.Release(group); err != nil {
			return err
		}
	}
	if err := s.addresses.release(id); err != nil {
		return err
	}
	for _, name := range []string{"etc-hosts", "resolv.conf", "hostname", "sandbox.json.new", "sandbox.json"} {
		if err := os.Remove(filepath.Join(s.podDir(id), name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	// If volumes remain, their owner removes the directory.
	if err := os.Remove(s.podDir(id)); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENOTEMPTY) {
		return err
	}
	return nil
}
