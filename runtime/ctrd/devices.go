package ctrd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/moby/sys/userns"
	"github.com/opencontainers/runtime-spec/specs-go"
	"tags.cncf.io/container-device-interface/pkg/cdi"

	"github.com/troupe-sh/troupe/runtime/container"
)

// devices adds the requested devices, and all host devices for a privileged container. runc adds the standard
// ones, such as /dev/null.
func (in *specInput) devices(s *specs.Spec) error {
	s.Linux.Resources.Devices = []specs.LinuxDeviceCgroup{{Allow: in.Security.Privileged, Access: "rwm"}}
	if in.Security.Privileged {
		all, err := oci.HostDevices()
		if err != nil {
			return fmt.Errorf("list the host's devices: %w", err)
		}
		s.Linux.Devices = all
	}
	owner := in.deviceOwner()
	for _, requested := range in.Devices {
		if err := addDevices(s, requested, owner); err != nil {
			return fmt.Errorf("device %s: %w: %w", requested.HostPath, err, container.ErrInvalid)
		}
	}
	return in.injectCDIDevices(s)
}

// deviceOwner returns the owner of the requested devices. An ID of 0 keeps the host's. As with the kubelet and
// containerd's CRI plugin, the user is runAsUser or else the image's numeric user, and the group is runAsGroup.
func (in *specInput) deviceOwner() (owner specs.User) {
	if !in.ownsDevices {
		return owner
	}
	user, _, _ := strings.Cut(cmp.Or(in.Security.User, in.image.User), ":")
	if uid, err := strconv.ParseUint(user, 10, 32); err == nil {
		owner.UID = uint32(uid)
	}
	if group := in.Security.RunAsGroup; group != nil {
		owner.GID = uint32(*group)
	}
	return owner
}

// checkVolumeDevices rejects directories, which only device plugins may pass. A pod can create a file for any host
// device in its own volume, and addDevices would grant access to it.
func checkVolumeDevices(devices []container.Device) error {
	for _, d := range devices {
		info, err := os.Stat(d.HostPath)
		if err != nil {
			return fmt.Errorf("device %s: %w: %w", d.ContainerPath, err, container.ErrInvalid)
		}
		if info.IsDir() {
			return fmt.Errorf("device %s: %w: it is a file system volume: list it in volumeMounts, not in volumeDevices", d.ContainerPath, container.ErrInvalid)
		}
	}
	return nil
}

// addDevices adds a device, or all devices in a directory such as /dev/snd. It follows a link, such as those
// that udev makes.
func addDevices(s *specs.Spec, requested container.Device, owner specs.User) error {
	target, err := filepath.EvalSymlinks(requested.HostPath)
	if err != nil {
		return err
	}
	found := &specs.Linux{Resources: &specs.LinuxResources{}}
	find := oci.WithDevices(target, "", cmp.Or(requested.Access, "rwm"))
	if err := find(context.Background(), nil, nil, &specs.Spec{Linux: found}); err != nil {
		return err
	}
	for _, d := range found.Devices {
		if owner.UID != 0 {
			d.UID = &owner.UID
		}
		if owner.GID != 0 {
			d.GID = &owner.GID
		}
		source := d.Path
		d.Path = filepath.Join(cmp.Or(requested.ContainerPath, requested.HostPath), strings.TrimPrefix(source, target))
		s.Linux.Devices = slices.DeleteFunc(s.Linux.Devices, func(o specs.LinuxDevice) bool { return o.Path == d.Path })
		if userns.RunningInUserNS() { // runc cannot call mknod there, and would look for d.Path on the host
			s.Mounts = append(s.Mounts, specs.Mount{Destination: d.Path, Type: "bind", Source: source, Options: []string{"bind"}})
		} else {
			s.Linux.Devices = append(s.Linux.Devices, d)
		}
	}
	s.Linux.Resources.Devices = append(s.Linux.Resources.Devices, found.Resources.Devices...)
	return nil
}

// injectCDIDevices adds Container Device Interface devices. Their specs are not cached, because plugins write
// them just before a container is created.
func (in *specInput) injectCDIDevices(s *specs.Spec) error {
	_, names, err := cdi.ParseAnnotations(in.Annotations)
	if err != nil {
		return fmt.Errorf("CDI devices: %w", err)
	}
	names = append(names, in.CDI...)
	slices.Sort(names)
	names = slices.Compact(names)
	if len(names) == 0 {
		return nil
	}
	cache, err := cdi.NewCache(cdi.WithSpecDirs(in.cdiDirs...), cdi.WithAutoRefresh(false))
	if err == nil {
		_, err = cache.InjectDevices(s, names...)
	}
	if err != nil {
		specErrs := cache.Refresh() // reports invalid spec files, which may be the cause
		return fmt.Errorf("using the specs in %s: %w", strings.Join(in.cdiDirs, " and "), errors.Join(err, specErrs))
	}
	return nil
}
