package ctrd

import (
	"fmt"
	"os"
	"strings"
	"sync"

	profiles "github.com/containerd/containerd/v2/contrib/apparmor"
	"github.com/containerd/containerd/v2/pkg/apparmor"
	"github.com/moby/sys/userns"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/troupe-sh/troupe/runtime/container"
)

// defaultAppArmorProfile has the name that containerd's CRI plugin gives the same profile.
const defaultAppArmorProfile = "cri-containerd.apparmor.d"

// AppArmorEnabled reports whether this host can enforce AppArmor profiles.
func AppArmorEnabled() bool { return apparmor.HostSupports() && appArmorDenied() == nil }

// appArmorDenied returns why an agent in a user namespace cannot load profiles. It can only
// if its container also has an AppArmor namespace.
var appArmorDenied = sync.OnceValue(func() error {
	if !apparmor.HostSupports() || !userns.RunningInUserNS() {
		return nil
	}
	return profiles.LoadDefaultProfile(defaultAppArmorProfile)
})

// appArmorHost is the kernel's AppArmor. It is nil on a host without it.
type appArmorHost interface {
	loadDefault(name string) error
	// loaded lists the profiles, each on a line as "NAME (MODE)".
	loaded() ([]byte, error)
}

func hostAppArmor() appArmorHost {
	if !AppArmorEnabled() {
		return nil
	}
	return &kernelAppArmor{}
}

type kernelAppArmor struct {
	loading sync.Mutex // so that containers that start together compile the profile once
}

func (k *kernelAppArmor) loadDefault(name string) error {
	k.loading.Lock()
	defer k.loading.Unlock()
	return profiles.LoadDefaultProfile(name)
}

func (*kernelAppArmor) loaded() ([]byte, error) {
	return os.ReadFile("/sys/kernel/security/apparmor/profiles")
}

// setAppArmor sets the profile as containerd's CRI plugin does, and loads the default one if needed.
func setAppArmor(s *specs.Spec, sec container.Security, host appArmorHost) error {
	name, local := strings.CutPrefix(sec.AppArmor, "localhost/")
	switch {
	case local && host == nil:
		return fmt.Errorf("AppArmor profile %q: %w: AppArmor is not enabled on the host", name, container.ErrInvalid)
	case local:
		loaded, err := host.loaded()
		if err != nil {
			return fmt.Errorf("list AppArmor profiles: %w", err)
		}
		if !strings.Contains("\n"+string(loaded), "\n"+name+" (") {
			return fmt.Errorf("AppArmor profile %q is not loaded: %w: load it on the node with apparmor_parser", name, container.ErrInvalid)
		}
		s.Process.ApparmorProfile = name
	case host != nil && name != "Unconfined" && !sec.Privileged:
		if err := host.loadDefault(defaultAppArmorProfile); err != nil {
			return fmt.Errorf("load the default AppArmor profile: %w", err)
		}
		s.Process.ApparmorProfile = defaultAppArmorProfile
	}
	return nil
}
