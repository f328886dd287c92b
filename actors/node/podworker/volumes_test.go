package podworker

import (
	"errors"
	"net/netip"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

func TestThePodsAddressIsKnownWhileVolumesWait(t *testing.T) {
	p := twoContainers()
	s := state{
		pod: p, lastStatus: &p.Status, phase: preparing, volumes: volumes{phase: mountPending}, children: map[string]*child{},
		sandbox: sandbox{phase: ready, observed: &container.Sandbox{ID: "u1", Addr: netip.MustParseAddr("10.0.0.7"), Ready: true}},
	}
	todo := s.volumesMounted(pod.Mounted{UID: "u1", Err: errors.New("no such device")}, noon)
	if r, ok := todo[len(todo)-1].(report); !ok || r.status.PodIP != "10.0.0.7" {
		t.Errorf("todo %v", todo)
	}
}

// Any number of changes during volume setup cause exactly one further request.
func TestChangesDuringVolumeSetupAreCoalesced(t *testing.T) {
	p := twoContainers()
	p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{}}}}
	s := state{pod: p, lastStatus: &p.Status, phase: active, volumes: volumes{mounted: true}, children: map[string]*child{}}
	asks := func(todo []effect) (n int) {
		for _, e := range todo {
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
		if got := asks(s.updatePod(change(string(rune('1'+i))), noon)); got != want {
			t.Errorf("change %d: asked %d times, want %d", i, got, want)
		}
	}
	if got := asks(s.updatePod(change("3"), noon)); got != 0 || s.volumes.phase != mountOutdated {
		t.Errorf("what changes nothing: asked %d times", got)
	}
	if got := asks(s.volumesMounted(pod.Mounted{UID: "u1"}, noon)); got != 1 || s.volumes.phase != mountPending {
		t.Errorf("once it is set up: asked %d times", got)
	}
	if got := asks(s.volumesMounted(pod.Mounted{UID: "u1"}, noon)); got != 0 || s.volumes.phase != mountIdle {
		t.Errorf("once it is all set up: asked %d times", got)
	}
	for turn := range s.volumes.epoch {
		if got := asks(s.mountRetry(turn)); got != 0 {
			t.Errorf("timer %d asked", turn)
		}
	}
	if got := asks(s.volumesMounted(pod.Mounted{UID: "u1"}, noon)) + asks(s.volumesMounted(pod.Mounted{UID: "u1"}, noon)); got != 0 {
		t.Errorf("an answer that comes twice asked %d times", got)
	}
}

func TestAnEphemeralContainerWaitsForItsMounts(t *testing.T) {
	s := scene(active, "main c started")
	s.volumes.mounted = true
	s.startEligible()
	e := corev1.EphemeralContainer{EphemeralContainerCommon: corev1.EphemeralContainerCommon{Name: "e", VolumeMounts: []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}}}
	s.pod.Spec.EphemeralContainers = append(s.pod.Spec.EphemeralContainers, e)
	if got := line(s.addEphemeralContainers()); got != "spawn e" {
		t.Errorf("it comes: %s", got)
	}
	if got := line(s.addEphemeralContainers()); got != "" {
		t.Errorf("it comes again: %s", got)
	}
	s.remount()
	s.children["e"].phase, s.children["e"].report = running, reportOf("waits")
	if got := line(s.startEligible()); got != "" {
		t.Errorf("before its mounts: %s", got)
	}
	todo := s.volumesMounted(pod.Mounted{UID: "u1", Volumes: pod.VolumePaths{"v": {}}}, noon)
	if got := line(todo); got != "enter e" {
		t.Errorf("with them: %s", got)
	}
}

func TestContainersGetSourcesAfterTheirFilesAreWritten(t *testing.T) {
	s := scene(active, "main c waits")
	s.pod.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{}}}}
	sentVersion := func(todo []effect) (version string) {
		for _, e := range todo {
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
