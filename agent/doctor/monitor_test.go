package doctor

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// healthyHost (doctor_test.go) is a fake host that passes every check. subject is an agent with the built-in pod
// network, the pod range 10.244.0.0/16 and the Service range 10.96.0.0/16, which the added routes overlap.

// Monitor runs the checks that an agent reports on its Node. Each key is a part of the remedy in the blocker's text.
func TestMonitorBlocksUntilTheHostIsRepaired(t *testing.T) {
	for want, breakHost := range map[string]func(*fakeHost){
		"cgroup_enable=memory": func(f *fakeHost) { f.files["/sys/fs/cgroup/cgroup.controllers"] = "cpuset cpu io pids" },
		"modprobe veth":        func(f *fakeHost) { f.links = errors.New("operation not supported") },
		"CONFIG_NET_NS":        func(f *fakeHost) { f.namespaces = errors.New("invalid argument") },
		"install runc":         func(f *fakeHost) { delete(f.programs, "runc") },
	} {
		f := healthyHost()
		breakHost(f)
		m := &Monitor{Probe: f, Subject: subject, NeedsRunc: true}
		if got := m.Inspect(t.Context()).Blockers; len(got) != 1 || !strings.HasPrefix(got[0], Blocked) || !strings.Contains(got[0], want) {
			t.Errorf("blockers %q, want one with %q", got, want)
		}
		*f = *healthyHost()
		if got := m.Inspect(t.Context()); len(got.Blockers)+len(got.Warnings) > 0 {
			t.Errorf("after %s: %+v", want, got)
		}
	}
}

func TestMonitorNoticesLaterProblems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := healthyHost()
		delete(f.programs, "runc") // the host's containerd may have another PATH
		m := &Monitor{Probe: f, Subject: subject}
		m.Inspect(t.Context())
		f.addRoute("10.96.7.0/24")
		f.files["/opt/cni/bin/cilium-cni"] = ""
		time.Sleep(monitorInterval)
		got := m.Inspect(t.Context())
		if len(got.Blockers) > 0 || len(got.Warnings) != 2 || got.Warnings[0].Reason != "AddressRangeConflict" || got.Warnings[1].Reason != "CNIPluginIgnored" {
			t.Errorf("want only the warnings AddressRangeConflict and CNIPluginIgnored: %+v", got)
		}
	})
}

// Preflight runs before the agent starts. It skips the checks of the agent's DNS port and socket, and omits minor
// warnings such as the clock's.
func TestPreflightReportsOnlyProblemsOfTheHost(t *testing.T) {
	f := healthyHost()
	f.clockSynced, f.dnsPortErr, f.socketErr = false, nil, errors.New("refused")
	if got := Preflight(t.Context(), f, subject); len(got) > 0 {
		t.Errorf("want no findings: %+v", got)
	}
	f.addRoute("10.0.0.0/8")
	f.nftables = errors.New("no such file")
	if got := Preflight(t.Context(), f, subject); len(got) != 2 || got[0].Check != "nftables" || got[1].Check != AddressesCheck {
		t.Errorf("want findings for nftables and addresses: %+v", got)
	}
}
