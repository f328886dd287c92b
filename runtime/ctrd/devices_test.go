//go:build integration

package ctrd_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/ctrd"
)

// devicePlugin gives its device to every container.
type devicePlugin struct{ device container.Device }

func (p devicePlugin) Equip(_ context.Context, s container.Spec) (container.Spec, error) {
	s.Devices = append(s.Devices, p.device)
	return s, nil
}

func (devicePlugin) Release(string) error { return nil }

// A directory expands to all device nodes in it. That suits a device plugin, but a block volume must be one device.
// The device 1:5 is /dev/zero.
func TestOnlyAPluginCanPassADirectoryOfDevices(t *testing.T) {
	cards := container.Device{HostPath: t.TempDir(), ContainerPath: "/dev/cards"}
	if err := unix.Mknod(cards.HostPath+"/zero", unix.S_IFCHR|0o666, int(unix.Mkdev(1, 5))); err != nil {
		t.Fatal(err)
	}
	// The node runs real containers. m.spec(SANDBOX, ID, SCRIPT) is a busybox container (real_test.go). Devices in the
	// spec itself come from the pod's volumeDevices.
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	s := m.spec("p1", "volume", "true")
	s.Devices = []container.Device{cards}
	if err := m.Create(t.Context(), s); !errors.Is(err, container.ErrInvalid) || !strings.Contains(err.Error(), "volumeMounts") {
		t.Errorf("a directory in volumeDevices: got %v, want ErrInvalid that suggests volumeMounts", err)
	}
	m.restart(t, func(c *ctrd.Config) { c.Devices = devicePlugin{cards} })
	if got := m.output(t, m.spec("p1", "plugin", "head -c 3 /dev/cards/zero | wc -c")); got != "3\n" {
		t.Errorf("read %q bytes from a device in a plugin's directory, want 3", got)
	}
}
