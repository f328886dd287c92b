package ctrd

import (
	"fmt"
	"os"
	"strings"
	"sync"

	"github.com/containerd/containerd/v2/pkg/apparmor"
	"github.com/moby/sys/userns"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/troupe-sh/troupe/runtime/container"
)

// AppArmorEnabled reports whether this host can enforce AppArmor profiles.
func AppArmorEnabled() bool { return apparmor.HostSupports() && appArmorDenied() == nil }

// appArmorDenied returns why an agent in a user namespace cannot load profiles. It can only
// if its container also has an AppArmor namespace.
var appArmorDenied = sync.OnceValue(func() error {
	if !apparmor.HostSupports() || !userns.RunningInUserNS() {
		return nil
	}
	return new(kernelAppArmor).loadDefault(defaultAppArmorProfile)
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
	loaded, err := isProfileLoaded(k, name)
	if err != nil || loaded {
		return err
	}
	profile, err := generateAppArmorProfile(name)
	if err != nil {
		return err
	}
	return loadAppArmorProfile(profile)
}

func (*kernelAppArmor) loaded() ([]byte, error) {
	return os.ReadFile("/sys/kernel/security/apparmor/profiles")
}

func isProfileLoaded(host appArmorHost, name string) (bool, error) {
	list, err := host.loaded()
	if err != nil {
		return false, fmt.Errorf("list AppArmor profiles: %w", err)
	}
	return strings.Contains("\n"+string(list), "\n"+name+" ("), nil
}

// setAppArmor sets the profile as containerd's CRI plugin does, and loads the default one if needed.
func setAppArmor(s *specs.Spec, sec container.Security, host appArmorHost) error {
	name, local := strings.CutPrefix(sec.AppArmor, "localhost/")
	switch {
	case local && host == nil:
		return fmt.Errorf("AppArmor profile %q: %w: AppArmor is not enabled on the host", name, container.ErrInvalid)
	case local:
		loaded, err := isProfileLoaded(host, name)
		if err != nil {
			return err
		}
		if !loaded {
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
