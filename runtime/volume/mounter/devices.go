package mounter

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/kubelet/cm/dra"
	"k8s.io/kubernetes/pkg/kubelet/config"
)

// devices runs kubelet's DRA manager, from the first registration of a DRA driver or the first pod with a ResourceClaim.
type devices struct {
	ctx  context.Context
	host *host
	busy sync.Map // the UIDs of the pods with a call in progress

	mu      sync.Mutex
	started *dra.Manager
	drivers sets.Set[string] // those that have registered since the mounter started
}

func (d *devices) manager() (*dra.Manager, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.started != nil {
		return d.started, nil
	}
	if err := os.MkdirAll(d.host.DeviceUsersDir(), 0o750); err != nil {
		return nil, err
	}
	m, err := dra.NewManager(klog.FromContext(d.ctx), sliceWiper{d.host.client, d}, d.host.DevicesDir())
	if err != nil {
		return nil, fmt.Errorf("open the DRA checkpoint in %s: %w", d.host.DevicesDir(), err)
	}
	// Every minute the manager checks that its source is ready, and then unprepares the devices of all pods but these.
	var users []*corev1.Pod
	source := config.NewSourcesReady(func(sets.Set[string]) bool {
		var err error
		users, err = d.users()
		return err == nil
	})
	getNode := func(context.Context) (*corev1.Node, error) { return d.host.node() }
	if err := m.Start(d.ctx, func() []*corev1.Pod { return users }, getNode, source); err != nil {
		return nil, err
	}
	go func() { // Troupe does not report the health of devices, and the manager logs an error if nobody receives it
		for range m.Updates() {
		}
	}()
	d.started = m
	return m, nil
}

// users returns the pods whose devices must stay prepared. Only their UIDs are set.
func (d *devices) users() (pods []*corev1.Pod, err error) {
	entries, err := os.ReadDir(d.host.DeviceUsersDir())
	for _, e := range entries {
		pods = append(pods, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: types.UID(e.Name())}})
	}
	return pods, err
}

// forPod runs call unless the pod has another in progress, which a restarted pod worker does not know about.
func (d *devices) forPod(p *corev1.Pod, call func(*dra.Manager) error) error {
	if _, busy := d.busy.LoadOrStore(p.UID, true); busy {
		return errors.New("an earlier call of the DRA driver has not returned yet")
	}
	defer d.busy.Delete(p.UID)
	m, err := d.manager()
	if err != nil {
		return err
	}
	return call(m)
}

// PrepareDevices has the drivers prepare a pod's ResourceClaims, and returns the CDI device names by container. The
// manager limits each call of a driver to 45 seconds, and holds no lock meanwhile.
func (m *mounter) PrepareDevices(p *corev1.Pod, names *map[string][]string) error {
	return m.devices.forPod(p, func(manager *dra.Manager) error {
		if err := manager.PrepareResources(m.ctx, p); err != nil {
			return err
		}
		*names = map[string][]string{}
		for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
			info, err := manager.GetResources(p, &c)
			if err != nil {
				return err
			}
			for _, device := range info.CDIDevices {
				(*names)[c.Name] = append((*names)[c.Name], device.Name)
			}
		}
		return nil
	})
}

// UnprepareDevices has the drivers unprepare the ResourceClaims of a pod that no other pod on this node uses.
func (m *mounter) UnprepareDevices(p *corev1.Pod, _ *bool) error {
	// The manager's checkpoint has the pod's claims. The spec could name one that was never created, which is an error.
	identity := &corev1.Pod{ObjectMeta: p.ObjectMeta}
	return m.devices.forPod(p, func(manager *dra.Manager) error { return manager.UnprepareResources(m.ctx, identity) })
}

// ValidatePlugin implements cache.PluginHandler.
func (d *devices) ValidatePlugin(ctx context.Context, name, endpoint string, versions []string) error {
	m, err := d.manager()
	if err != nil {
		return err
	}
	return m.GetWatcherHandler().ValidatePlugin(ctx, name, endpoint, versions)
}

// RegisterPlugin implements cache.PluginHandler.
func (d *devices) RegisterPlugin(ctx context.Context, name, endpoint string, versions []string, timeout *time.Duration) error {
	m, err := d.manager()
	if err != nil {
		return err
	}
	if err := m.GetWatcherHandler().RegisterPlugin(ctx, name, endpoint, versions, timeout); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.drivers.Insert(name)
	return nil
}

// DeRegisterPlugin implements cache.PluginHandler.
func (d *devices) DeRegisterPlugin(ctx context.Context, name, endpoint string) {
	if m, err := d.manager(); err == nil { // otherwise the driver never registered
		m.GetWatcherHandler().DeRegisterPlugin(ctx, name, endpoint)
	}
}

func (d *devices) registeredDrivers() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return sets.List(d.drivers)
}
