package sandbox

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/troupe-sh/troupe/runtime/cni"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/netattach"
)

// CNI configures the use of CNI plugins. With the zero value, no plugin is called.
type CNI struct {
	ConfDir  string // if set, plugins replace the built-in network with the first configuration there
	Chain    string // a configuration list whose plugins run after the built-in network
	BinDirs  []string
	NetnsDir string
	Timeout  time.Duration
	// NoServiceRoutes leaves the routes to cluster IPs to the plugins. It applies only with ConfDir.
	NoServiceRoutes bool
	// CheckAttached is called with the requested addresses of an additional interface before its plugins run, because
	// they announce them, and again with the result. It can be nil.
	CheckAttached AttachedCheck `json:"-"`
}

// AttachedCheck returns an error if a pod must not have the addresses of an additional interface.
type AttachedCheck func(container.Pod, container.Attached) error

func (s *Store) checkAttached(pod container.Pod, a container.Attached) error {
	if check := s.config.CNI.CheckAttached; check != nil {
		return check(pod, a)
	}
	return nil
}

// pluginState is the part of a sandbox's stored state ([record]) that only sandboxes with CNI plugins have.
type pluginState struct {
	Done      bool                 // every ADD has succeeded in the pinned namespace
	HostLink  int                  `json:",omitempty"` // the index of the host's end of a plugin's veth pair
	HostPorts bool                 `json:",omitempty"` // a plugin implements them
	Warning   string               `json:",omitempty"`
	Attached  []container.Attached `json:",omitempty"`
}

// noPodNetwork is [container.ErrNoPodNetwork] with the text of its cause.
type noPodNetwork struct{ error }

// Unwrap returns [container.ErrNoPodNetwork].
func (noPodNetwork) Unwrap() error { return container.ErrNoPodNetwork }

// requireInstalled returns a loaded list if its plugins are installed.
func (s *Store) requireInstalled(l cni.List, err error) (*cni.List, error) {
	if err == nil {
		err = s.plugins.Check(l)
	}
	if err != nil {
		return nil, noPodNetwork{err}
	}
	return &l, nil
}

// keepsInterfaces reports whether a sandbox still has the interfaces that it was created with. As a side effect,
// it restores lost pins, the bind mounts that keep the namespaces alive. livePID returns a process that is still
// in those namespaces, or 0.
func (s *Store) keepsInterfaces(old record, livePID func() uint32) bool {
	if !old.Addr.IsValid() || old.Plugins != nil && !old.Plugins.Done {
		return false
	}
	p := s.Paths(old.Spec)
	namespacesIntact := s.repin(p, livePID) == nil && pinned(p.Net) && !lostUserNamespace(p)
	return namespacesIntact && s.podNetwork.connected(old)
}

// pluginPlan lists the networks for which a sandbox needs an ADD.
type pluginPlan struct {
	networks   []cni.Network
	hasPrimary bool // networks[0] is for the pod's first interface; the others are attachments
}

func (s *Store) planPlugins(r record, n network) (plan pluginPlan, _ error) {
	primary, err := s.podNetwork.loadPlugins()
	if err != nil {
		return plan, err
	}
	if primary != nil {
		plan.hasPrimary = true
		l, err := s.podNetwork.preparePlugins(*primary, r)
		if err != nil {
			return plan, err
		}
		var cidrs []netip.Prefix
		for _, f := range n.families() {
			cidrs = append(cidrs, n.podCIDR(f))
		}
		first, err := cni.PodNetwork(l, podLink, r.Spec, s.Paths(r.Spec).Cgroup, cidrs)
		plan.networks = []cni.Network{first}
		if err != nil || l.IsMultus() { // Multus adds the attachments itself
			return plan, err
		}
	}
	for _, a := range r.Spec.Attachments {
		if err := s.checkAttached(r.Spec.Pod, netattach.Requested(a)); err != nil {
			return plan, err
		}
		network, err := cni.AttachmentNetwork(a)
		if err != nil {
			return plan, err
		}
		plan.networks = append(plan.networks, network)
	}
	return plan, nil
}

// resetInterfaces undoes an earlier attempt to attach a sandbox. Plugins get a new network namespace,
// unless a process is still in the old one.
func (s *Store) resetInterfaces(ctx context.Context, old record, id string, livePID func() uint32) error {
	if len(old.Spec.HostPorts) > 0 { // the old address may go to another pod
		if err := s.syncHostPorts(record{Spec: container.SandboxSpec{ID: id}}); err != nil {
			return err
		}
	}
	// Abandon calls DEL for the earlier attempt, and retries it in the background if it fails.
	if err := s.plugins.Abandon(ctx, id); err != nil {
		return err
	}
	if !exists(s.pinDir(id)) { // no old namespace
		return nil
	}
	if err := s.deleteVeth(id); err != nil {
		return err
	}
	if livePID() != 0 {
		return nil
	}
	return s.unpin(id)
}

// attach calls the plugins, and records their results.
func (s *Store) attach(ctx context.Context, r *record, plan pluginPlan) error {
	sandbox := cni.Sandbox{ID: r.Spec.ID, Pod: r.Spec.Pod, Namespace: s.Paths(r.Spec).Net}
	err := s.plugins.Attach(ctx, sandbox, plan.networks, func(i int, result cni.Result) error {
		n := plan.networks[i]
		if i > 0 || !plan.hasPrimary {
			attached := container.Attached{Network: n.Name, Interface: n.Interface, MAC: result.MAC, IPs: result.IPs}
			r.Plugins.Attached = append(r.Plugins.Attached, attached)
			return s.checkAttached(r.Spec.Pod, attached)
		}
		r.Plugins.HostPorts = n.List.Declares(cni.PortMappings)
		return s.podNetwork.applyPluginResult(r, n.List, result)
	})
	if err != nil {
		return err
	}
	if err := s.writeFiles(*r); err != nil {
		return err
	}
	if err := s.joinAndSetSysctls(r.Spec); err != nil {
		return err
	}
	r.Plugins.Done = true
	return s.writeRecord(*r)
}

// detach calls DEL for a sandbox that is being removed. It first marks the sandbox as not ready, because
// a DEL that fails may already have removed interfaces.
func (s *Store) detach(ctx context.Context, id string, r record) error {
	var err error
	if r.Plugins != nil && r.Plugins.Done {
		r.Plugins.Done = false
		err = s.writeRecord(r)
	}
	if detachErr := s.plugins.Detach(ctx, id); detachErr != nil {
		return errors.Join(detachErr, err)
	}
	return nil // the record is removed next, so a full disk does not matter
}
