package devices

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Equip implements [container.Devices]. It allocates devices for the container's extended resources, and adds
// the device files, mounts and environment that their plugins require to the spec.
func (p *Plugins) Equip(ctx context.Context, s container.Spec) (container.Spec, error) {
	for _, resource := range slices.Sorted(maps.Keys(s.Wants)) {
		if err := p.equip(ctx, resource, &s); err != nil {
			return s, fmt.Errorf("devices of %s: %w", resource, err)
		}
	}
	return s, nil
}

// Release implements [container.Devices].
func (p *Plugins) Release(sandbox string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.ledger.release(sandbox)
}

func (p *Plugins) equip(ctx context.Context, resource string, s *container.Spec) error {
	p.mu.Lock()
	_, known := p.ledger.grants[resource]
	client := p.plugins[resource]
	p.mu.Unlock()
	switch {
	case !known: // an extended resource without a device plugin
		return nil
	case client == nil:
		return errors.New("its device plugin is not running on this node: restart the plugin")
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	ids, err := p.assign(ctx, client, resource, *s)
	if err != nil {
		return err
	}
	response, err := client.Allocate(ctx, &pluginapi.AllocateRequest{ContainerRequests: []*pluginapi.ContainerAllocateRequest{{DevicesIds: ids}}})
	if err != nil {
		return fmt.Errorf("allocate %v from the device plugin: %w", ids, err)
	}
	if len(response.GetContainerResponses()) == 0 {
		return fmt.Errorf("allocate %v from the device plugin: empty response", ids)
	}
	allocation := response.GetContainerResponses()[0] // the request was for one container
	applyAllocation(s, allocation)
	if client.options.GetPreStartRequired() {
		if _, err := client.PreStartContainer(ctx, &pluginapi.PreStartContainerRequest{DevicesIds: ids}); err != nil {
			return fmt.Errorf("call PreStartContainer of the device plugin for %v: %w", ids, err)
		}
	}
	for _, m := range allocation.GetMounts() { // plugins expect missing host paths to be created, as containerd does for kubelet
		if _, err := os.Stat(m.GetHostPath()); errors.Is(err, fs.ErrNotExist) && filepath.IsAbs(m.GetHostPath()) {
			if err := os.MkdirAll(m.GetHostPath(), 0o755); err != nil {
				return err
			}
		}
	}
	return nil
}

// assign selects and records a container's devices. No lock is held during the call of GetPreferredAllocation, so
// a preferred device is used only if it is still free afterwards.
func (p *Plugins) assign(ctx context.Context, client *plugin, resource string, s container.Spec) ([]string, error) {
	count := int(s.Wants[resource])
	p.mu.Lock()
	// Reusable devices are already assigned to this container, as before a restart, or to its pod's init containers.
	reusable, free := p.ledger.available(resource, s, client.healthy)
	p.mu.Unlock()
	var preferred []string
	hasChoice := len(reusable) < count && count < len(reusable)+len(free)
	if client.options.GetGetPreferredAllocationAvailable() && hasChoice {
		response, err := client.GetPreferredAllocation(ctx, &pluginapi.PreferredAllocationRequest{ContainerRequests: []*pluginapi.ContainerPreferredAllocationRequest{
			{AvailableDeviceIDs: slices.Concat(reusable, free), MustIncludeDeviceIDs: reusable, AllocationSize: int32(count)},
		}})
		if err != nil {
			return nil, fmt.Errorf("get the device plugin's preferred allocation: %w", err)
		}
		for _, r := range response.GetContainerResponses() {
			preferred = r.GetDeviceIDs()
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	// Choose reusable devices first, then the preferred ones, then any others.
	ids, free := p.ledger.available(resource, s, client.healthy)
	var others []string
	for _, id := range free {
		if slices.Contains(preferred, id) {
			ids = append(ids, id)
		} else {
			others = append(others, id)
		}
	}
	ids = append(ids, others...)
	if len(ids) < count {
		return nil, fmt.Errorf("%d requested, but only %d are healthy and free", count, len(ids))
	}
	return ids[:count], p.ledger.grant(resource, s, ids[:count])
}

// applyAllocation merges a plugin's response into s, without modifying slices that s may share. The container's
// own environment variables come last, so they take precedence.
func applyAllocation(s *container.Spec, r *pluginapi.ContainerAllocateResponse) {
	for _, name := range slices.Sorted(maps.Keys(r.GetEnvs())) {
		s.Env = append([]string{name + "=" + r.GetEnvs()[name]}, s.Env...)
	}
	for _, m := range r.GetMounts() {
		s.Mounts = append(slices.Clip(s.Mounts), container.Mount{HostPath: m.GetHostPath(), ContainerPath: m.GetContainerPath(), ReadOnly: m.GetReadOnly()})
	}
	for _, d := range r.GetDevices() {
		s.Devices = append(slices.Clip(s.Devices), container.Device{HostPath: d.GetHostPath(), ContainerPath: d.GetContainerPath(), Access: d.GetPermissions()})
	}
	for _, d := range r.GetCdiDevices() {
		s.CDI = append(slices.Clip(s.CDI), d.GetName())
	}
	all := map[string]string{}
	maps.Copy(all, r.GetAnnotations())
	maps.Copy(all, s.Annotations)
	s.Annotations = all
}
