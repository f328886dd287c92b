package podworker

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/internal/workload"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// The pod worker requests its volumes with the effect mount, and volumesMounted delivers the reply. Sources are the
// pod's ConfigMaps and Secrets. "spawn e" starts container e's worker, and "enter e" lets it run. stateWith
// (state_test.go) builds the pod worker's state from its phase and each container's role, name and state.

func TestThePodsAddressIsKnownWhileVolumesWait(t *testing.T) {
	p := twoContainers()
	s := state{
		pod: p, lastStatus: &p.Status, phase: preparing, volumes: volumes{phase: mountPending}, children: map[string]*child{},
		sandbox: sandbox{phase: ready, observed: &container.Sandbox{ID: "u1", Addr: netip.MustParseAddr("10.0.0.7"), Ready: true}},
	}
	effects := s.volumesMounted(pod.Mounted{UID: "u1", Err: errors.New("no such device")}, noon)
	if r, ok := effects[len(effects)-1].(report); !ok || r.status.PodIP != "10.0.0.7" {
		t.Errorf("got %v, want a status with the pod's IP", effects)
	}
}

// Any number of changes during volume setup cause exactly one further request.
func TestChangesDuringVolumeSetupAreCoalesced(t *testing.T) {
	p := twoContainers()
	p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{}}}}
	s := state{pod: p, lastStatus: &p.Status, phase: active, volumes: volumes{mounted: true}, children: map[string]*child{}}
	mountRequests := func(effects []effect) (n int) {
		for _, e := range effects {
			if _, ok := e.(mount); ok {
				n++
			}
		}
		return n
	}
	change := func(version string) pod.Desired {
		m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{ResourceVersion: version}}
		return pod.Desired{Pod: p, Sources: api.Sources{ConfigMaps: map[string]*corev1.ConfigMap{"game": m}}}
	}
	for i, want := range []int{1, 0, 0} {
		if got := mountRequests(s.updatePod(change(string(rune('1'+i))), noon)); got != want {
			t.Errorf("change %d: %d mount requests, want %d", i, got, want)
		}
	}
	if got := mountRequests(s.updatePod(change("3"), noon)); got != 0 || s.volumes.phase != mountOutdated {
		t.Errorf("what changes nothing: %d mount requests", got)
	}
	if got := mountRequests(s.volumesMounted(pod.Mounted{UID: "u1"}, noon)); got != 1 || s.volumes.phase != mountPending {
		t.Errorf("once it is set up: %d mount requests", got)
	}
	if got := mountRequests(s.volumesMounted(pod.Mounted{UID: "u1"}, noon)); got != 0 || s.volumes.phase != mountIdle {
		t.Errorf("once it is all set up: %d mount requests", got)
	}
	for turn := range s.volumes.epoch {
		if got := mountRequests(s.mountRetry(turn)); got != 0 {
			t.Errorf("stale timer %d caused a mount request", turn)
		}
	}
	if got := mountRequests(s.volumesMounted(pod.Mounted{UID: "u1"}, noon)) + mountRequests(s.volumesMounted(pod.Mounted{UID: "u1"}, noon)); got != 0 {
		t.Errorf("a duplicate reply caused %d mount requests, want 0", got)
	}
}

func TestAnEphemeralContainerWaitsForItsMounts(t *testing.T) {
	s := stateWith(active, "main c started")
	s.volumes.mounted = true
	s.startEligible()
	e := corev1.EphemeralContainer{EphemeralContainerCommon: corev1.EphemeralContainerCommon{Name: "e", VolumeMounts: []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}}}
	s.pod.Spec.EphemeralContainers = append(s.pod.Spec.EphemeralContainers, e)
	if got, want := formatEffects(s.addEphemeralContainers()), "spawn e"; got != want {
		t.Errorf("when it is added: %q, want %q", got, want)
	}
	if got := formatEffects(s.addEphemeralContainers()); got != "" {
		t.Errorf("on a second call: %s, want none", got)
	}
	s.remount()
	s.children["e"].phase, s.children["e"].report = running, reportOf("waits")
	if got := formatEffects(s.startEligible()); got != "" {
		t.Errorf("before its mounts: %s, want none", got)
	}
	effects := s.volumesMounted(pod.Mounted{UID: "u1", Volumes: pod.VolumePaths{"v": {}}}, noon)
	if got, want := formatEffects(effects), "enter e"; got != want {
		t.Errorf("with them: %q, want %q", got, want)
	}
}

func TestContainersGetSourcesAfterTheirFilesAreWritten(t *testing.T) {
	s := stateWith(active, "main c waits")
	s.pod.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{}}}}
	sentVersion := func(effects []effect) (version string) {
		for _, e := range effects {
			sent, _ := e.(send)
			if m, ok := sent.message.(pod.Revise); ok {
				version += m.Sources.ConfigMaps["game"].ResourceVersion
			}
		}
		return version
	}
	for _, version := range []string{"1", "2"} {
		sources := api.Sources{ConfigMaps: map[string]*corev1.ConfigMap{"game": {ObjectMeta: metav1.ObjectMeta{ResourceVersion: version}}}}
		if got := sentVersion(s.updatePod(pod.Desired{Pod: s.pod, Sources: sources}, noon)); got != "" {
			t.Errorf("version %s was sent before its files were written", got)
		}
	}
	for _, want := range []string{"1", "2"} {
		if got := sentVersion(s.volumesMounted(pod.Mounted{UID: "u1"}, noon)); got != want {
			t.Errorf("got version %q after a setup, want %s", got, want)
		}
	}
}

func TestWaitingForAPredecessorsVolumeIsNoFailure(t *testing.T) {
	inUse := fmt.Errorf("pod old is terminating: %w", workload.ErrPredecessorStopping)
	s := state{pod: twoContainers(), phase: preparing, volumes: volumes{failures: 1, lastErr: errors.Join(inUse, inUse)}}
	if r := s.reason(); r.Code != catalog.PreviousPodStopping {
		t.Errorf("got %v, want PreviousPodStopping", r)
	}
	s.volumes.lastErr = errors.Join(inUse, errors.New("no such device"))
	if r := s.reason(); r.Code != catalog.FailedMount {
		t.Errorf("with another volume's failure: got %v, want FailedMount", r)
	}
}

func TestWaitingForAPredecessorsVolumeRaisesNoBackOff(t *testing.T) {
	p := twoContainers()
	s := state{pod: p, lastStatus: &p.Status, phase: preparing, children: map[string]*child{}}
	inUse := errors.Join(fmt.Errorf("pod old is terminating: %w", workload.ErrPredecessorStopping))
	for attempt := range 10 {
		s.mount()
		got := formatEffects(s.volumesMounted(pod.Mounted{UID: "u1", Err: inUse}, noon))
		want := "wait 1s mountRetry"
		if attempt == 0 {
			want = "PreviousPodStopping, " + want
		}
		if !strings.HasPrefix(got, want) {
			t.Fatalf("attempt %d: got %q, want %q", attempt, got, want)
		}
	}
}
