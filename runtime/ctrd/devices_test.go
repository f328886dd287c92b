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

// The owner follows containerd's device_ownership_from_security_context. On the host, the device belongs to 7:44.
func TestDevicesCanBelongToTheContainersUser(t *testing.T) {
	card := container.Device{HostPath: t.TempDir() + "/card", ContainerPath: "/dev/card"}
	if err := errors.Join(unix.Mknod(card.HostPath, unix.S_IFCHR|0o600, int(unix.Mkdev(1, 5))), unix.Chown(card.HostPath, 7, 44)); err != nil {
		t.Fatal(err)
	}
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	for _, c := range []struct {
		name    string
		enabled bool
		user    string
		group   *int64
		want    string
	}{
		{"off", false, "1000", new(int64(2000)), "7:44 denied"},
		{"both", true, "1000", new(int64(2000)), "1000:2000 readable"},
		{"only-user", true, "1000", nil, "1000:44 readable"},
		{"root", true, "0", new(int64(0)), "7:44 readable"},
	} {
		m.restart(t, func(config *ctrd.Config) { config.Devices, config.DeviceOwnership = devicePlugin{card}, c.enabled })
		s := m.spec("p1", c.name, "echo $(stat -c %u:%g /dev/card) $(head -c 1 /dev/card >/dev/null 2>&1 && echo readable || echo denied)")
		s.Security.User, s.Security.RunAsGroup = c.user, c.group
		if got := strings.TrimSpace(m.output(t, s)); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
	var onHost unix.Stat_t
	if err := unix.Stat(card.HostPath, &onHost); err != nil || onHost.Uid != 7 || onHost.Gid != 44 {
		t.Errorf("on the host, the device belongs to %d:%d (%v), want 7:44", onHost.Uid, onHost.Gid, err)
	}
}
