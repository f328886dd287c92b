package eviction

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/containerfiles"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/podcondition"
	"github.com/troupe-sh/troupe/runtime/host"
)

// lowOnEverything is below the thresholds for memory, PIDs and disk space.
var lowOnEverything = host.Facts{Memory: 4 << 30, MemoryFree: 50 << 20, PIDs: 990, PIDsMax: 1000, Storage: 1 << 30}

func composePod(name string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name), Annotations: map[string]string{dockercompat.KeepFilesAnnotation: "c"}},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c"}}, RestartPolicy: corev1.RestartPolicyAlways},
	}
}

func usingMiB(total, inContainer int64) podUsage {
	return podUsage{total: total << 20, containers: map[string]int64{"c": inContainer << 20}}
}

func TestAComposePodIsRestartedIfThatRelievesThePressure(t *testing.T) {
	unchanged := func(*corev1.Pod) {}
	withTmpfs := func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{{VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}}}
	}
	for name, c := range map[string]struct {
		what   corev1.ResourceName
		change func(*corev1.Pod)
		usage  podUsage
		want   string
	}{
		"memory":                {memory, unchanged, usingMiB(500, 500), "restarted"},
		"PIDs":                  {processes, unchanged, usingMiB(500, 500), "restarted"},
		"disk space":            {disk, unchanged, usingMiB(500, 500), "evicted without its files"},
		"an ordinary pod":       {memory, func(p *corev1.Pod) { p.Annotations = nil }, usingMiB(500, 500), "evicted without its files"},
		"a one-shot service":    {memory, func(p *corev1.Pod) { p.Spec.RestartPolicy = corev1.RestartPolicyNever }, usingMiB(500, 500), "evicted"},
		"a small tmpfs":         {memory, withTmpfs, usingMiB(500, 490), "restarted"},
		"a tmpfs has it all":    {memory, withTmpfs, usingMiB(500, 10), "evicted"},
		"no container runs now": {memory, unchanged, podUsage{total: 500 << 20}, "spared"},
	} {
		p, s := composePod("app"), newState()
		c.change(p)
		s.observe(lowOnEverything)
		s.supplies[disk].fillers = []types.UID{p.UID}
		got := "spared"
		for _, v := range s.selectVictims(measured{resource: c.what, allPods: true, used: map[types.UID]podUsage{p.UID: c.usage}}, []*corev1.Pod{p}, time.Unix(1000, 0)) {
			v.Status.Conditions = podcondition.Merge(nil, v.Status.Conditions) // as the leader stores them
			switch {
			case v.restartMessage != "":
				got = "restarted"
			case containerfiles.AreKept(v.Pod, true):
				got = "evicted"
			default:
				got = "evicted without its files"
			}
			if reportsLoss := strings.Contains(v.Status.Message, "files of its containers are deleted"); reportsLoss != (c.what == disk) {
				t.Errorf("%s: the pod's message is %q", name, v.Status.Message)
			}
		}
		if got != c.want {
			t.Errorf("%s: the pod is %s, want %s", name, got, c.want)
		}
	}
}

// A restarted pod keeps using memory, which must not look like a victim that is still stopping.
func TestARestartDelaysTheNextVictimOnlyBriefly(t *testing.T) {
	s, now := newState(), time.Unix(1000, 0)
	s.observe(lowOnEverything)
	pods := []*corev1.Pod{composePod("a"), composePod("b")}
	m := measured{resource: memory, allPods: true, used: map[types.UID]podUsage{"a": usingMiB(500, 500), "b": usingMiB(400, 400)}}
	s.selectVictims(m, pods, now)
	if more := s.selectVictims(m, pods, now.Add(2*time.Second)); more != nil {
		t.Errorf("%s is chosen while a is still stopping", more[0].Name)
	}
	m.used["a"] = usingMiB(200, 200)
	if next := s.selectVictims(m, pods, now.Add(5*time.Second)); len(next) != 1 || next[0].Name != "b" {
		t.Errorf("after the restart of a: got %v, want b", next)
	}
}
