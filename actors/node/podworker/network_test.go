package podworker

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/netattach"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Before a pod's containers run, its worker has the NetworkPolicies applied to its address: the effect isolate, with
// the reply pod.Isolated. resync delivers a listing of the runtime. stateWith (state_test.go) builds the pod
// worker's state from its phase and each container's role, name and state.

var podIP, podIP6 = netip.MustParseAddr("10.244.0.2"), netip.MustParseAddr("fd77:1::2")

func effectsOf[T effect](effects []effect) (found []T) {
	for _, e := range effects {
		if e, ok := e.(T); ok {
			found = append(found, e)
		}
	}
	return found
}

// The sandbox predates dual-stack (LacksIPv6). In the end, pod.Enter passes the new address to the container's worker.
func TestARunningPodGetsIPv6OnlyAfterItsPolicies(t *testing.T) {
	s := stateWith(preparing, "main a runs")
	s.sandbox.observed.Addr, s.volumes.mounted = podIP, true
	found := pod.Found{Sandbox: &container.Sandbox{ID: "u1", Addr: podIP, Ready: true, LacksIPv6: true}}
	adds := func(effects []effect) bool { return len(effectsOf[addIPv6](effects)) > 0 }
	if adds(slices.Concat(s.resync(found, noon), s.activate(noon), s.isolated(pod.Isolated{Addr: podIP, Err: errors.New("no memory")}, noon))) {
		t.Fatal("the address is added before the policies are in force")
	}
	if !adds(s.isolated(pod.Isolated{Addr: podIP}, noon)) || adds(s.resync(found, noon)) {
		t.Fatal("want one call once the policies are in force")
	}
	failed := s.ipv6Added(ipv6Added{generation: s.sandbox.generation, err: errors.New("no eth0")}, noon)
	if len(effectsOf[recordEvent](failed)) != 1 || !adds(s.resync(found, noon)) {
		t.Fatalf("want an Event and a retry after a failure: %v", failed)
	}
	added := s.ipv6Added(ipv6Added{generation: s.sandbox.generation, sandbox: container.Sandbox{ID: "u1", Addr: podIP, Addr6: podIP6, Ready: true}}, noon)
	sent := effectsOf[send](added)
	if len(s.lastStatus.PodIPs) != 2 || len(sent) != 1 || sent[0].message.(pod.Enter).Addr6 != podIP6 {
		t.Errorf("pod IPs %v, effects %v", s.lastStatus.PodIPs, added)
	}
	if adds(s.resync(found, noon)) {
		t.Error("an outdated listing adds the address again")
	}
}

// The policies are applied again even if the new sandbox has the same address.
func TestANewSandboxIsIsolatedAgain(t *testing.T) {
	s := stateWith(preparing, "main a waits")
	s.isolation.addr, s.volumes.mounted = podIP, true
	effects := s.sandboxCreated(sandboxCreated{sandbox: container.Sandbox{
		Addr: podIP, Ready: true, Attached: []container.Attached{{Network: "default/lan", Interface: "net1", IPs: []netip.Addr{podIP6}}},
	}}, noon)
	events := effectsOf[recordEvent](effects)
	if len(effectsOf[isolate](effects)) != 1 || s.phase != preparing || len(events) != 1 || events[0].message != "Added net1 [fd77:1::2] from default/lan" {
		t.Errorf("got %v in phase %s, want isolate and an Event for net1 while preparing", effects, s.phase)
	}
}

func TestAMissingPodNetworkIsReportedOnce(t *testing.T) {
	s := stateWith(preparing, "main a waits")
	missing := sandboxCreated{err: fmt.Errorf("no CNI configuration: %w", container.ErrNoPodNetwork)}
	effects := append(s.sandboxCreated(missing, noon), s.sandboxCreated(missing, noon)...)
	if len(effectsOf[recordEvent](effects)) != 1 || len(effectsOf[wait](effects)) != 2 || !strings.Contains(s.reason().String(), "no CNI configuration") {
		t.Errorf("got %v and the reason %v, want one Event, two retries and the error", effects, s.reason())
	}
}

// Unreadable NetworkAttachmentDefinitions block a new sandbox, but not a restart of all containers in an intact one.
func TestOnlyANewSandboxNeedsItsNetworkDefinitions(t *testing.T) {
	s := stateWith(preparing, "main a waits")
	unreadable := errors.New("definitions are unreadable")
	s.pod.Annotations = map[string]string{netattach.Annotation: "lan"}
	s.machine.Shared = func(...string) ([]api.Object, uint64, error) { return nil, 0, unreadable }
	if effects := s.ensureSandbox(); len(effectsOf[runSandbox](effects)) > 0 || !errors.Is(s.sandbox.lastErr, unreadable) {
		t.Fatalf("got %v, want no sandbox and the error recorded", effects)
	}

	s.sandbox.restartAll = true
	call, runtime := effectsOf[runSandbox](s.ensureSandbox())[0], fake.New(fake.Options{})
	if m := createSandbox(t.Context(), Config{Runtime: runtime}, s.pod, call); !errors.Is(m.err, unreadable) {
		t.Errorf("without a sandbox: %+v", m)
	}
	if _, err := runtime.RunSandbox(t.Context(), container.SandboxSpec{ID: "u1", HostNetwork: true}); err != nil {
		t.Fatal(err)
	}
	if m := createSandbox(t.Context(), Config{Runtime: runtime}, s.pod, call); m.err != nil || !m.sandbox.Ready {
		t.Errorf("with an intact sandbox: %+v", m)
	}
}

// A restart of all containers keeps the sandbox, and so repeats no Event about it.
func TestOnlyANewSandboxReportsItsWarning(t *testing.T) {
	for restartAll, want := range map[bool]string{false: "NetworkBypassesHost", true: ""} {
		s := stateWith(preparing, "main a waits")
		s.sandbox.restartAll = restartAll
		effects := s.sandboxCreated(sandboxCreated{sandbox: container.Sandbox{Ready: true, Warning: "eth0 is a macvlan interface"}}, noon)
		expectEffects(t, fmt.Sprint("restartAll ", restartAll), effects, want)
	}
}
