package ctrd

import (
	"slices"
	"testing"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/container"
)

// The profile is compiled in, so the host's containerd cannot correct it.
// The test evaluates its rules for socket(2). AF_ALG (kernel cryptography) and AF_VSOCK (the hypervisor) must be
// denied.
func TestDefaultSeccompProfileRestrictsSocketFamilies(t *testing.T) {
	// This is the OCI spec of a container without a securityContext, on a host without AppArmor.
	s, err := confinedSpec(container.Security{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if action := s.Linux.Seccomp.DefaultAction; action != specs.ActErrno {
		t.Fatalf("the default action is %s", action)
	}
	for family, want := range map[uint64]bool{unix.AF_ALG: false, unix.AF_VSOCK: false, unix.AF_UNIX: true, unix.AF_INET: true, unix.AF_NETLINK: true} {
		excludes := func(a specs.LinuxSeccompArg) bool {
			matches, known := map[specs.LinuxSeccompOperator]bool{
				specs.OpEqualTo: family == a.Value, specs.OpNotEqual: family != a.Value,
				specs.OpLessThan: family < a.Value, specs.OpGreaterThan: family > a.Value,
			}[a.Op]
			if !known || a.Index != 0 {
				t.Fatalf("cannot evaluate the condition %+v", a)
			}
			return !matches
		}
		allowed := slices.ContainsFunc(s.Linux.Seccomp.Syscalls, func(rule specs.LinuxSyscall) bool {
			return rule.Action == specs.ActAllow && slices.Contains(rule.Names, "socket") && !slices.ContainsFunc(rule.Args, excludes)
		})
		if allowed != want {
			t.Errorf("socket family %d: allowed is %t, want %t", family, allowed, want)
		}
	}
}
