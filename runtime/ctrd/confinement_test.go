package ctrd

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/sandbox"
)

type fakeAppArmor struct{ profiles string }

func (f *fakeAppArmor) loadDefault(name string) error {
	f.profiles += name + " (enforce)\n"
	return nil
}

func (f *fakeAppArmor) loaded() ([]byte, error) { return []byte(f.profiles), nil }

// confinedSpec returns the OCI spec of a container. host is nil without AppArmor. The fake SELinux returns the options
// as the process label, and "files" as the mount label.
func confinedSpec(sec container.Security, host appArmorHost) (*specs.Spec, error) {
	in := specInput{
		Spec:     container.Spec{ID: "p1-c", Sandbox: "p1", Command: []string{"true"}, Security: sec},
		paths:    sandbox.Paths{Shm: "/run/shm", Hosts: "/run/hosts", ResolvConf: "/run/resolv.conf", Hostname: "/run/hostname"},
		appArmor: host,
		seLinux: func(options []string) (string, string, error) {
			return strings.Join(options, " "), "files", nil
		},
	}
	return in.oci()
}

// The fake kernel has only the profile "web", which "eb" must not match. An empty result means unconfined, which is the
// default for a privileged container.
func TestAppArmorProfileInTheSpec(t *testing.T) {
	const refused = "refused"
	for _, c := range []struct {
		requested     string
		privileged    bool
		with, without string // the profile on a host with AppArmor, and on one without
	}{
		{"", false, defaultAppArmorProfile, ""},
		{"RuntimeDefault", false, defaultAppArmorProfile, ""},
		{"Unconfined", false, "", ""},
		{"", true, "", ""},
		{"localhost/web", false, "web", refused},
		{"localhost/web", true, "web", refused},
		{"localhost/eb", false, refused, refused},
	} {
		kernel := &fakeAppArmor{profiles: "web (enforce)\n"}
		for host, want := range map[appArmorHost]string{kernel: c.with, nil: c.without} {
			got := refused
			s, err := confinedSpec(container.Security{AppArmor: c.requested, Privileged: c.privileged}, host)
			if err == nil {
				got = s.Process.ApparmorProfile
			} else if !errors.Is(err, container.ErrInvalid) {
				t.Fatal(err)
			}
			if got != want {
				t.Errorf("%+v, AppArmor %t: profile %q, want %q", c, host != nil, got, want)
			}
		}
		if loaded := strings.Contains(kernel.profiles, defaultAppArmorProfile); loaded != (c.with == defaultAppArmorProfile) {
			t.Errorf("%+v: default profile loaded: %t", c, loaded)
		}
	}
}

// Each key is "PROCESS-LABEL,MOUNT-LABEL". A privileged container gets neither, and the level defaults to the pod's.
func TestSELinuxLabelsInTheSpec(t *testing.T) {
	for want, sec := range map[string]container.Security{
		",": {SELinux: container.SELinux{Type: "spc_t"}, Privileged: true},
		"user:u role:r type:t level:s0:c1,c2,files":     {SELinux: container.SELinux{User: "u", Role: "r", Type: "t", Level: "s0:c1,c2"}},
		"type:spc_t level:" + podLevel("p1") + ",files": {SELinux: container.SELinux{Type: "spc_t"}},
	} {
		s, err := confinedSpec(sec, nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.Process.SelinuxLabel + "," + s.Linux.MountLabel; got != want {
			t.Errorf("labels %q, want %q", got, want)
		}
	}
	if s, err := confinedSpec(container.Security{}, nil); err != nil || s.Linux.MountLabel != "" {
		t.Errorf("a container without options is labelled: %v", err)
	}
	if got := withMountLabel([]mount.Mount{{}}, "a:b:c:s0")[0].Options; !slices.Equal(got, []string{`context="a:b:c:s0"`}) {
		t.Errorf("options of the root: %v; want the label as its context", got)
	}
}

// SELinux relabeling covers the mounts with Relabel, and the sandbox's files below the agent's data and run
// directories, which are the arguments of relabeled. This pod's /dev/shm is the host's.
func TestHostFilesAreNotRelabeled(t *testing.T) {
	p := plan{specInput: specInput{
		Spec:  container.Spec{Mounts: []container.Mount{{HostPath: "/data/pods/p1/empty", Relabel: true}, {HostPath: "/data/journal"}}},
		paths: sandbox.Paths{Shm: "/dev/shm", Hosts: "/run/troupe/p1/hosts"},
	}}
	if got, want := p.relabeled("/data", "/run/troupe"), []string{"/run/troupe/p1/hosts", "/data/pods/p1/empty"}; !slices.Equal(got, want) {
		t.Errorf("relabeled %v, want %v", got, want)
	}
}
