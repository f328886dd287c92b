package shim

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/containerd/containerd/api/types"
	"github.com/containerd/containerd/v2/core/mount"
)

// bundle is a container's OCI bundle directory, which containerd creates and removes.
type bundle string

func (b bundle) file(name string) string { return filepath.Join(string(b), name) }

// config is what the shim needs of a container's OCI specification.
type config struct {
	Annotations map[string]string
	Root        struct{ Path string }
	Mounts      []struct {
		Type, Source string
		Options      []string
	}
	Hooks map[string][]json.RawMessage
	Linux struct {
		Namespaces        []namespace
		RootfsPropagation string
		Seccomp           struct{ ListenerPath string }
	}
}

type namespace struct{ Type, Path string }

func (b bundle) config() (c config, err error) {
	err = b.readSpec(&c)
	return c, err
}

func (b bundle) readSpec(into any) error {
	text, err := os.ReadFile(b.file("config.json"))
	if err == nil {
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		return fmt.Errorf("read the container's OCI spec: %w", err)
	}
	return nil
}

// hasOwnPIDNamespace reports whether the container has its own PID namespace, so that all its processes exit with the
// main one.
func (c config) hasOwnPIDNamespace() bool {
	return slices.Contains(c.Linux.Namespaces, namespace{Type: "pid"}) // without a Path, runc creates a new one
}

func (b bundle) mountRoot(mounts []*types.Mount) error {
	if err := os.MkdirAll(b.file("rootfs"), 0o711); err != nil {
		return err
	}
	if err := mount.All(mount.FromProto(mounts), b.file("rootfs")); err != nil {
		return errors.Join(fmt.Errorf("mount the container's root file system: %w", err), mount.UnmountAll(b.file("rootfs"), 0))
	}
	return nil
}

// remove kills and deletes the container and unmounts its rootfs. The bundle directory remains.
// ended means that the container is known to have exited.
func (b bundle) remove(r runc, ended bool) error {
	if err := errors.Join(r.delete(ended), mount.UnmountAll(b.file("rootfs"), 0)); err != nil {
		return err
	}
	_ = os.WriteFile(b.file("removed"), nil, 0o600) // without the marker, the removal is only repeated
	return nil
}

func (b bundle) removed() bool {
	_, err := os.Stat(b.file("removed"))
	return err == nil
}
