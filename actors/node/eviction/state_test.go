package eviction

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// As in kubelet, memory pressure first evicts pods above their request, by priority and then by excess. PID pressure
// goes by priority and then by usage. System pods come last. Each eviction waits for the previous one to free its
// resources.
func TestTheOrderOfEvictions(t *testing.T) {
	for what, want := range map[corev1.ResourceName]string{memory: "greedy large valued modest system", processes: "modest large greedy valued system"} {
		var pods []*corev1.Pod
		used := map[types.UID]podUsage{}
		add := func(name string, priority int32, request string, usedMiB int64) {
			pods = append(pods, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name)}, Spec: corev1.PodSpec{
				Priority: &priority, Containers: []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{memory: resource.MustParse(request)}}}},
			}})
			used[types.UID(name)] = podUsage{total: usedMiB << 20}
		}
		add("system", systemPriority, "0", 900)
		add("modest", -5, "1Gi", 800)
		add("valued", 10, "0", 700)
		add("large", 0, "500Mi", 600)
		add("greedy", 0, "0", 200)
		s, now := newState(), time.Unix(1000, 0)
		// Both memory and PIDs are below their thresholds.
		if next := s.observe(host.Facts{Memory: 4 << 30, MemoryFree: 50 << 20, PIDs: 990, PIDsMax: 1000}); next != minCheckInterval {
			t.Errorf("the next check is in %s, want minCheckInterval", next)
		}
		var got []string
		for range 5 {
			m := measured{resource: what, allPods: true, used: used}
			victim := s.selectVictims(m, pods, now)[0]
			got = append(got, victim.Name)
			pods = slices.DeleteFunc(pods, func(p *corev1.Pod) bool { return p.UID == victim.UID })
			if more := s.selectVictims(m, pods, now.Add(5*time.Second)); more != nil {
				t.Errorf("%s is evicted while %s still has its %s", more[0].Name, victim.Name, what)
			}
			delete(used, victim.UID)
			now = now.Add(7 * time.Second)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("for %s: evicted %v, want %s", what, got, want)
		}
	}
}

// A container's usage is its writable layer (containers) plus its logs: 60 + 41 exceeds 100. The pod's usage is all
// layers plus all files: 90 + 90 + 21 exceeds 200.
func TestAPodsOwnLimits(t *testing.T) {
	limit := corev1.ResourceRequirements{Limits: corev1.ResourceList{disk: resource.MustParse("100")}}
	p := &corev1.Pod{Spec: corev1.PodSpec{
		Containers: []corev1.Container{{Name: "a", Resources: limit}, {Name: "b", Resources: limit}},
		Volumes:    []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{SizeLimit: new(resource.MustParse("50"))}}}},
	}}
	type by = map[string]int64
	for want, u := range map[string]podUsage{
		"": {containers: by{"a": 100, "b": 50}, files: pod.Files{All: 50, Volumes: by{"v": 50}}},
		`Usage of EmptyDir volume "v" exceeds the limit "50". `:                         {files: pod.Files{All: 51, Volumes: by{"v": 51}}},
		`Container b exceeded its local ephemeral storage limit "100". `:                {containers: by{"b": 60}, files: pod.Files{All: 41, Logs: by{"b": 41}}},
		"Pod ephemeral local storage usage exceeds the total limit of containers 200. ": {containers: by{"a": 90, "b": 90}, files: pod.Files{All: 21}},
	} {
		if got := exceededLimit(p, u); got != want {
			t.Errorf("%+v: got %q, want %q", u, got, want)
		}
	}
}

// Both thresholds are 1000, so the pressure ends at 1200 free.
func TestOnlyEvictionsThatHelpTheDisk(t *testing.T) {
	for _, c := range []struct {
		name  string
		free  int64
		usage []int64 // of the pods a, b and c
		want  string
	}{
		{"small pods on a full disk", 0, []int64{300, 50}, ""},
		{"a small pod just below the threshold", 999, []int64{50}, ""},
		{"one pod ends the pressure", 900, []int64{50, 400}, "b"},
		{"evictions continue until the pressure ends", 900, []int64{200, 150, 100}, "ab"},
		{"a large pod gives relief", 0, []int64{50, 600}, "b"},
	} {
		for _, what := range []corev1.ResourceName{disk, inodes} {
			var pods []*corev1.Pod
			used := map[types.UID]podUsage{}
			for i, usage := range c.usage {
				uid := types.UID("abc"[i : i+1])
				pods = append(pods, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: uid}})
				used[uid] = podUsage{total: usage}
			}
			s, now := newState(), time.Unix(1000, 0)
			free, got := c.free, ""
			for range c.usage {
				facts := host.Facts{Storage: 10_000, StorageFree: free}
				if what == inodes {
					facts = host.Facts{Inodes: 20_000, InodesFree: free}
				}
				s.observe(facts)
				s.supplies[what].fillers = []types.UID{"a", "b", "c"}
				for _, victim := range s.selectVictims(measured{resource: what, allPods: true, used: used}, pods, now) {
					got += string(victim.UID)
					free += used[victim.UID].total
					delete(used, victim.UID)
				}
				now = now.Add(time.Minute)
			}
			if got != c.want {
				t.Errorf("%s, for %s: evicted %q, want %q", c.name, what, got, c.want)
			}
		}
	}
}
