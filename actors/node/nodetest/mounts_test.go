package nodetest_test

import (
	"path"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container/fake"
)

// The helpers in configuration_test.go give a pod the ConfigMap "game" as $LIVES or as a volume. addEphemeral adds the
// ephemeral container "look". w.Want checks a pod's phase and containers: "Running, c#1 running ready (3 Error)" means
// that container c has restarted once, after exit code 3. lives("3") is that ConfigMap's data. volumeOfGame adds the
// volume "v", and volumeOfLabels the downward API volume "d". containerID(p, n) is c after n restarts.

func mountOfGame(e *corev1.EphemeralContainer) {
	e.VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/game"}}
}

// subPathExpr is expanded with each attempt's own environment. An absolute path is invalid.
func TestMountsArePreparedAtEachStart(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		setGameConfig(w, lives("/invalid"))
		p := w.Make(nodetest.Pod("web", envOfGame, volumeOfLabels, func(p *corev1.Pod) {
			p.Spec.Containers[0].VolumeMounts[0].SubPathExpr = "$(LIVES)"
		}))
		w.Want("web", "Pending, c#0 CreateContainerConfigError")
		setGameConfig(w, lives("3"))
		setGameConfig(w, lives("4"))
		w.Runtime.Exit(containerID(p, 0), 1)
		w.Advance(0)
		for attempt, want := range []string{"3", "4"} {
			spec, _ := w.Runtime.Spec(containerID(p, uint32(attempt)))
			if len(spec.Mounts) != 1 || path.Base(spec.Mounts[0].HostPath) != want {
				t.Errorf("attempt %d mounts %v, want the subPath %s", attempt, spec.Mounts, want)
			}
		}
	})
}

func TestAVolumeOutlivesItsSourceUntilAReboot(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Runtime.AddImage("look:1", fake.Behaviour{})
		setGameConfig(w, lives("3"))
		p := w.Make(nodetest.Pod("web", volumeOfGame))
		w.Delete(api.Key{Resource: api.ConfigMaps, Namespace: "default", Name: "game"})
		addEphemeral(w, "web", mountOfGame)
		wantEphemeral(w, "web", "look#0 runs")

		w.RestartAgent()
		w.Runtime.Exit(containerID(p, 0), 1)
		w.Advance(time.Minute)
		w.Want("web", "Running, c#1 running ready (1 Error)")

		w.StopAgent()
		w.Runtime.Reboot()
		w.StartAgent()
		w.Advance(10 * time.Minute)
		if _, created := w.Runtime.Spec(containerID(p, 2)); created {
			t.Error("a container started with files from before the reboot, which may be incomplete")
		}
	})
}

// The ConfigMap is missing until the end, and only the ephemeral container mounts it.
func TestAnEphemeralContainersVolumeBlocksNoOther(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Runtime.AddImage("look:1", fake.Behaviour{})
		p := w.Make(nodetest.Pod("web", volumeOfGame, func(p *corev1.Pod) { p.Spec.Containers[0].VolumeMounts = nil }))
		w.Want("web", "Running, c#0 running ready")
		addEphemeral(w, "web", mountOfGame)
		w.RestartAgent()
		w.Runtime.Exit(containerID(p, 0), 1)
		w.Advance(time.Minute)
		w.Want("web", "Running, c#1 running ready (1 Error)")
		wantEphemeral(w, "web", "look#0 ContainerCreating")
		setGameConfig(w, lives("3"))
		wantEphemeral(w, "web", "look#0 runs")
	})
}

func TestDownwardAPIFilesFollowAResize(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		request := func(bytes string) func(*corev1.Pod) {
			return func(p *corev1.Pod) {
				p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(bytes)}
				p.Generation++
			}
		}
		p := w.Make(nodetest.Pod("web", request("10M"), volumeOfLabels, func(p *corev1.Pod) {
			p.Spec.Volumes[0].DownwardAPI.Items[0] = corev1.DownwardAPIVolumeFile{
				Path: "memory", ResourceFieldRef: &corev1.ResourceFieldSelector{ContainerName: "c", Resource: "requests.memory"},
			}
		}))
		w.UpdatePod("web", request("20M"))
		if got := w.Volumes.File(p.UID, "d", "memory"); got != "20000000" {
			t.Errorf("the file has %q, want the new request", got)
		}
	})
}
