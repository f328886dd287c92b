package controltest_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/command"
)

// addNode (scheduler_test.go) takes a node's name and its number of CPUs. Every PVC here requests 2 GiB of the
// StorageClass c, and every volume belongs to the CSI driver d.

// stored is an object of a resource, in YAML.
type stored struct{ resource, text string }

func claim(name, more string) stored {
	return stored{api.Claims, fmt.Sprintf("{metadata: {namespace: default, name: %s}, spec: {storageClassName: c, resources: {requests: {storage: 2Gi}}, %s}}", name, more)}
}

func boundClaim(name, mode string) stored {
	return claim(name+`, annotations: {pv.kubernetes.io/bind-completed: "yes"}`, "volumeName: "+name+", accessModes: ["+mode+"]")
}

func volume(name, size, node string) stored {
	return stored{api.Volumes, fmt.Sprintf(`{metadata: {name: %s}, status: {phase: Available}, spec: {storageClassName: c, capacity: {storage: %s}, csi: {driver: d, volumeHandle: %[1]s},
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [%[3]s]}]}]}}}}`, name, size, node)}
}

func storageClass(provisioner, more string) stored {
	return stored{api.StorageClasses, "{metadata: {name: c}, volumeBindingMode: WaitForFirstConsumer, provisioner: " + provisioner + ", " + more + "}"}
}

func storageCapacity(node, size string) stored {
	return stored{api.Capacities, fmt.Sprintf("{metadata: {namespace: default, name: %s}, storageClassName: c, nodeTopology: {matchLabels: {kubernetes.io/hostname: %[1]s}}, capacity: %s}", node, size)}
}

// claiming returns a pod that requests cpu and mounts the named PVCs.
func claiming(name, cpu string, claims ...string) *corev1.Pod {
	return podWithCPU(name, cpu, func(s *corev1.PodSpec) {
		for _, c := range claims {
			s.Volumes = append(s.Volumes, corev1.Volume{Name: c, VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: c}}})
		}
	})
}

// Without its PVCs, a pod would go to the node big. The pods are created first, so the storage objects must
// requeue them.
func TestPVCsConstrainScheduling(t *testing.T) {
	static, driverWithCapacity := storageClass("kubernetes.io/no-provisioner", ""), stored{api.CSIDrivers, "{metadata: {name: d}, spec: {storageCapacity: true}}"}
	requiredDriver := stored{api.CSIDrivers, "{metadata: {name: d}, spec: {preventPodSchedulingIfMissing: true}}"}
	one := []*corev1.Pod{claiming("p", "1", "a")}
	for name, test := range map[string]struct {
		pods    []*corev1.Pod
		objects []stored
		want    string
	}{
		"where its volume is":              {one, []stored{boundClaim("a", ""), volume("a", "2Gi", "small")}, "p on small"},
		"a volume that no node can access": {one, []stored{boundClaim("a", ""), volume("a", "2Gi", "gone")}, "2 node(s) didn't match PersistentVolume's node affinity"},
		"immediate binding":                {one, []stored{claim("a", ""), {api.StorageClasses, "{metadata: {name: c}, provisioner: d}"}}, "unbound immediate"},
		"the smallest volume that will do": {
			one, []stored{volume("x", "1Gi", "big"), volume("large", "9Gi", "small"), volume("z", "3Gi", "small"), static, claim("a", "")}, "a gets z",
		},
		"a required driver is missing": {
			one, []stored{requiredDriver, boundClaim("a", ""), volume("a", "2Gi", "small")}, "d CSI driver is not installed on the node",
		},
		"a required driver registers": {
			one, []stored{requiredDriver, claim("a", ""), storageClass("d", ""), {api.CSINodes, "{metadata: {name: small}, spec: {drivers: [{name: d, nodeID: small}]}}"}}, "a is made on small",
		},
		"one volume for two claims": {
			[]*corev1.Pod{claiming("p", "1", "a", "b")}, []stored{volume("x", "2Gi", "big"), static, claim("a", ""), claim("b", "")}, "didn't find available persistent volumes",
		},
		"the class's topologies": {
			one, []stored{claim("a", ""), storageClass("d", "allowedTopologies: [{matchLabelExpressions: [{key: kubernetes.io/hostname, values: [small]}]}]")}, "a is made on small",
		},
		"where the driver has capacity": {one, []stored{driverWithCapacity, storageClass("d", ""), claim("a", ""), storageCapacity("big", "1Gi"), storageCapacity("small", "2Gi")}, "a is made on small"},
		"a driver without capacity":     {one, []stored{driverWithCapacity, storageClass("d", ""), claim("a", "")}, "did not have enough free storage"},
		"CPU is reserved for a pod that waits for its volume": {
			[]*corev1.Pod{claiming("p", "8", "a"), claiming("q", "1", "b")}, []stored{claim("a", ""), claim("b", ""), storageClass("d", "")}, "a is made on big; b is made on small",
		},
		"ReadWriteOncePod": {
			[]*corev1.Pod{claiming("p", "1", "a"), claiming("q", "1", "a")},
			[]stored{volume("a", "2Gi", "big, small"), boundClaim("a", "ReadWriteOncePod")},
			"p on big; q on 0/2 nodes are available: 2 node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod",
		},
		"as many as the driver attaches": {
			[]*corev1.Pod{claiming("p", "1", "a"), claiming("q", "1", "a"), claiming("r", "1", "b")},
			[]stored{
				{api.CSINodes, "{metadata: {name: big}, spec: {drivers: [{name: d, allocatable: {count: 1}}]}}"},
				volume("a", "2Gi", "big"), volume("b", "2Gi", "big"), boundClaim("a", ""), boundClaim("b", ""),
			},
			"q on big; r on 0/2 nodes are available: 1 node(s) didn't match PersistentVolume's node affinity, 1 node(s) exceed max volume count",
		},
	} {
		t.Run(name, func(t *testing.T) {
			controltest.Run(t, func(w *controltest.World) {
				addNode(w, "small", "1", nil)
				addNode(w, "big", "8", nil)
				for _, p := range test.pods {
					w.Create(p)
				}
				putStored(w, test.objects...)
				if got := placement(w); !strings.Contains(got, test.want) {
					t.Errorf("%s\nwant %s", got, test.want)
				}
			})
		})
	}
}

func TestAPodBacksOffAfterTheProvisionerRejectsItsNode(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNode(w, "full", "1", nil)
		w.Create(claiming("p", "1", "a"))
		w.Create(claiming("q", "1", "a")) // does not fit beside p, and must not select a node either
		putStored(w, claim("a", ""), storageClass("d", ""))
		key := defaultKey(api.Claims, "a")
		expectNode := func(when, want string) {
			if got := w.Get(key).GetAnnotations()[storagehelpers.AnnSelectedNode]; got != want {
				t.Fatalf("%s: the selected node is %q, want %q", when, got, want)
			}
		}
		expectNode("at first", "full")
		reject := func() {
			rejected := w.Get(key).(*corev1.PersistentVolumeClaim).DeepCopy()
			delete(rejected.Annotations, storagehelpers.AnnSelectedNode)
			w.Must(command.Replace(w.Get(key), rejected))
		}
		reject()
		w.Advance(4 * time.Second)
		expectNode("during the backoff", "")
		const want = "provisioning of its PVC a failed on the selected node"
		if got := w.Why(defaultKey("pods", "p")); !strings.Contains(got, want) {
			t.Errorf("%s\nwant %s", got, want)
		}
		w.Advance(time.Second)
		expectNode("after the backoff", "full")

		reject()
		addNode(w, "new", "8", nil)
		w.Advance(4 * time.Second)
		expectNode("during the second backoff", "")
		w.Advance(time.Second)
		expectNode("with a better node", "new")
	})
}

func TestWhyNamesAStaticVolumeThatNoNodeCanAccess(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNode(w, "new", "1", nil)
		pod := claiming("p", "1", "photos")
		w.Create(pod)
		putStored(w, boundClaim("photos", ""), volume("photos", "2Gi", "old"))
		const want = "1 node does not match the node affinity of its PersistentVolume photos"
		if got := w.Why(api.Key{Resource: "pods", Namespace: "default", Name: pod.Name}); !strings.Contains(got, want) {
			t.Errorf("%s\nwant %s", got, want)
		}
	})
}

func putStored(w *controltest.World, objects ...stored) {
	for _, s := range objects {
		o := api.KindFor(s.resource).New()
		if err := yaml.UnmarshalStrict([]byte(s.text), o); err != nil {
			w.T.Fatal(err)
		}
		w.Put(o)
	}
}

// placement lists the scheduler's decisions: "POD on NODE" (or the failure message), "PVC is made on NODE" for
// provisioning, and "PVC gets VOLUME" for a static binding.
func placement(w *controltest.World) string {
	var explanation []string
	for _, name := range w.Names("pods", "") {
		explanation = append(explanation, name+" on "+nodeOf(w, name)+schedulingStatus(w, name))
	}
	for _, c := range controltest.List[*corev1.PersistentVolumeClaim](w, api.Claims, "") {
		explanation = append(explanation, c.Name+" is made on "+c.Annotations[storagehelpers.AnnSelectedNode])
	}
	for _, v := range controltest.List[*corev1.PersistentVolume](w, api.Volumes, "") {
		if v.Spec.ClaimRef != nil {
			explanation = append(explanation, v.Spec.ClaimRef.Name+" gets "+v.Name)
		}
	}
	return strings.Join(explanation, "; ")
}

// "troupe why" suggests a next step for a Pending pod, and the reason's variant selects that advice. The pod named
// "first" takes port 81 and one of small's two CPUs. Two CPUs would fit that node if it were empty (Insufficient), but
// three fit no node (TooLarge).
func TestTheNextStepAddressesTheNodeClosestToFitting(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNode(w, "small", "2", nil)
		addNode(w, "tainted", "2", func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: "gpu", Effect: corev1.TaintEffectNoSchedule}}
		})
		on := func(node string) func(*corev1.PodSpec) {
			return func(s *corev1.PodSpec) { s.NodeSelector = map[string]string{corev1.LabelHostname: node} }
		}
		port := func(s *corev1.PodSpec) {
			s.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 81, HostPort: 81}}
		}
		w.Create(podWithCPU("first", "1", port))
		for want, pod := range map[catalog.Variant]*corev1.Pod{
			catalog.SelectorMismatch: podWithCPU("a", "1", on("absent")),
			catalog.Tainted:          podWithCPU("b", "1", on("tainted")),
			catalog.HostPortInUse:    podWithCPU("c", "2", port),
			catalog.Insufficient:     claiming("d", "2"),
			catalog.TooLarge:         claiming("e", "3"),
			catalog.MissingObject:    claiming("f", "1", "absent"),
		} {
			w.Create(pod)
			if r := w.Agent.WhyObject(w.T.Context(), api.Key{Resource: "pods", Namespace: "default", Name: pod.Name}); why.VariantOf(r) != want {
				t.Errorf("got %v, want the variant %s", r, want)
			}
		}
	})
}

func TestTheNextStepIgnoresNodesThatAreTooSmall(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNode(w, "small", "2", nil)
		addNode(w, "cordoned", "2", func(n *corev1.Node) { n.Spec.Unschedulable = true })
		addNode(w, "large", "8", func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: "dedicated", Effect: corev1.TaintEffectNoSchedule}}
		})
		for want, pod := range map[catalog.Variant]*corev1.Pod{catalog.Tainted: claiming("a", "4"), catalog.TooLarge: claiming("b", "100")} {
			w.Create(pod)
			if r := w.Agent.WhyObject(w.T.Context(), defaultKey("pods", pod.Name)); why.VariantOf(r) != want {
				t.Errorf("got %v, want the variant %s", r, want)
			}
		}
	})
}
