package doctor

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestMonitorBlocksUntilTheHostIsRepaired(t *testing.T) {
	for want, breakHost := range map[string]func(*fit){
		"cgroup_enable=memory": func(f *fit) { f.files["/sys/fs/cgroup/cgroup.controllers"] = "cpuset cpu io pids" },
		"modprobe veth":        func(f *fit) { f.links = errors.New("operation not supported") },
		"CONFIG_NET_NS":        func(f *fit) { f.namespaces = errors.New("invalid argument") },
		"install runc":         func(f *fit) { delete(f.programs, "runc") },
	} {
		f := well()
		breakHost(f)
		m := &Monitor{Probe: f, Subject: subject, NeedsRunc: true}
		if got := m.Inspect(t.Context()).Blockers; len(got) != 1 || !strings.HasPrefix(got[0], Blocked) || !strings.Contains(got[0], want) {
			t.Errorf("blockers %q, want one with %q", got, want)
		}
		*f = *well()
		if got := m.Inspect(t.Context()); len(got.Blockers)+len(got.Warnings) > 0 {
			t.Errorf("after %s: %+v", want, got)
		}
	}
}

func TestMonitorNoticesLaterProblems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := well()
		delete(f.programs, "runc") // the host's containerd may have another PATH
		m := &Monitor{Probe: f, Subject: subject}
		m.Inspect(t.Context())
		f.route("10.96.7.0/24")
		f.files["/opt/cni/bin/cilium-cni"] = ""
		time.Sleep(monitorInterval)
		got := m.Inspect(t.Context())
		if len(got.Blockers) > 0 || len(got.Warnings) != 2 || got.Warnings[0].Reason != "AddressRangeConflict" || got.Warnings[1].Reason != "CNIPluginIgnored" {
			t.Errorf("want only the warnings AddressRangeConflict and CNIPluginIgnored: %+v", got)
		}
	})
}

func TestPreflightReportsOnlyProblemsOfTheHost(t *testing.T) {
	f := well()
	f.kept, f.free, f.listens = false, nil, errors.New("refused")
	if got := Preflight(t.Context(), f, subject); len(got) > 0 {
		t.Errorf("want no findings: %+v", got)
	}
	f.route("10.0.0.0/8")
	f.nftables = errors.New("no such file")
	if got := Preflight(t.Context(), f, subject); len(got) != 2 || got[0].Check != "nftables" || got[1].Check != AddressesCheck {
		t.Errorf("want findings for nftables and addresses: %+v", got)
	}
}
