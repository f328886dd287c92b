package controltest_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/control/scheduler"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// These tests run without Kubernetes' claim controller, so they create and release the claims themselves.

const gpuDriver = "gpu.example.com"

// addGPUNode creates a node with a GPU of each model, and the DeviceClass "gpu".
func addGPUNode(w *controltest.World, name string, models ...string) {
	addNode(w, name, "4", nil)
	slice := &resourcev1.ResourceSlice{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       resourcev1.ResourceSliceSpec{Driver: gpuDriver, NodeName: &name, Pool: resourcev1.ResourcePool{Name: name, ResourceSliceCount: 1}},
	}
	for i, model := range models {
		attributes := map[resourcev1.QualifiedName]resourcev1.DeviceAttribute{"model": {StringValue: &model}}
		slice.Spec.Devices = append(slice.Spec.Devices, resourcev1.Device{Name: fmt.Sprint("gpu-", i), Attributes: attributes})
	}
	w.Put(slice)
	if journal.MustGet[*resourcev1.DeviceClass](w.Journal.Hub(), "", "gpu") == nil {
		w.Put(&resourcev1.DeviceClass{ObjectMeta: metav1.ObjectMeta{Name: "gpu"}})
	}
}

func anyGPU() resourcev1.DeviceRequest {
	return resourcev1.DeviceRequest{Name: "gpu", Exactly: &resourcev1.ExactDeviceRequest{DeviceClassName: "gpu"}}
}

func selecting(expression string) []resourcev1.DeviceSelector {
	return []resourcev1.DeviceSelector{{CEL: &resourcev1.CELDeviceSelector{Expression: expression}}}
}

func ofModel(model string) []resourcev1.DeviceSelector {
	return selecting(fmt.Sprintf("device.attributes[%q].model == %q", gpuDriver, model))
}

func gpuClaim(name string, request resourcev1.DeviceRequest) *resourcev1.ResourceClaim {
	return &resourcev1.ResourceClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec:       resourcev1.ResourceClaimSpec{Devices: resourcev1.DeviceClaim{Requests: []resourcev1.DeviceRequest{request}}},
	}
}

func gpuClaimKey(name string) api.Key { return journal.Key[*resourcev1.ResourceClaim]("default", name) }

func podWithGPU(name, claim string) *corev1.Pod {
	return podWithCPU(name, "", func(s *corev1.PodSpec) {
		s.ResourceClaims = []corev1.PodResourceClaim{{Name: "gpu", ResourceClaimName: &claim}}
	})
}

// requestGPU creates a pod with its own claim of the same name.
func requestGPU(w *controltest.World, name string, request resourcev1.DeviceRequest) {
	w.Put(gpuClaim(name, request))
	w.Create(podWithGPU(name, name))
}

// gpuOf returns the claim's device as NODE/NAME, or "".
func gpuOf(w *controltest.World, claim string) string {
	allocation := w.Get(gpuClaimKey(claim)).(*resourcev1.ResourceClaim).Status.Allocation
	if allocation == nil {
		return ""
	}
	return allocation.Devices.Results[0].Pool + "/" + allocation.Devices.Results[0].Device
}

func wantWhy(w *controltest.World, pod, text string) {
	w.T.Helper()
	if got := w.Why(podKey(pod)); !strings.Contains(got, text) {
		w.T.Errorf("why says %q, want %q", got, text)
	}
}

// The pods are queued before any device exists, so that they are scheduled in one batch.
func TestADeviceIsAllocatedOnce(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		names := []string{"a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k"} // more than one batch
		for _, name := range names {
			requestGPU(w, name, anyGPU())
		}
		addGPUNode(w, "n1", "small", "small")
		w.Fail("control/controllers/scheduler")
		addGPUNode(w, "n2", "small")
		var devices, waiting []string
		for _, name := range names {
			device, node := gpuOf(w, name), nodeOf(w, name)
			if pool, _, _ := strings.Cut(device, "/"); pool != node {
				t.Errorf("pod %s is on the node %q, but has the device %q", name, node, device)
			}
			if device == "" {
				waiting = append(waiting, name)
			} else {
				devices = append(devices, device)
			}
		}
		if slices.Sort(devices); !slices.Equal(devices, []string{"n1/gpu-0", "n1/gpu-1", "n2/gpu-0"}) {
			t.Fatalf("allocated %v, want each device once", devices)
		}
		wantWhy(w, waiting[0], "2 nodes have the devices for its ResourceClaims in use")

		freed := gpuOf(w, "a")
		w.Delete(podKey("a"))
		controltest.Update(w, gpuClaimKey("a"), func(c *resourcev1.ResourceClaim) { c.Status = resourcev1.ResourceClaimStatus{} })
		if got := gpuOf(w, waiting[0]); got != freed {
			t.Errorf("the oldest waiting pod has the device %q, want the released %s", got, freed)
		}
	})
}

func TestPodsThatShareAClaimRunOnItsNode(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addGPUNode(w, "n1", "small")
		addGPUNode(w, "n2", "small")
		for _, name := range []string{"a", "b", "c", "d", "e"} {
			w.Create(podWithGPU(name, "shared"))
		}
		wantWhy(w, "a", `resourceclaim "shared" not found`)
		w.Put(gpuClaim("shared", anyGPU()))
		claim := w.Get(gpuClaimKey("shared")).(*resourcev1.ResourceClaim)
		if len(claim.Status.ReservedFor) != 4 || !slices.Equal(claim.Finalizers, []string{resourcev1.Finalizer}) {
			t.Fatalf("the claim is reserved for %v with the finalizers %v, want the four pods that fit a node", claim.Status.ReservedFor, claim.Finalizers)
		}
		for _, user := range claim.Status.ReservedFor {
			if node := nodeOf(w, user.Name); node+"/gpu-0" != gpuOf(w, "shared") {
				t.Errorf("pod %s is on the node %q, want that of the device %s", user.Name, node, gpuOf(w, "shared"))
			}
		}
		wantWhy(w, "e", "cannot access the devices that its ResourceClaim holds")
	})
}

// A leader can fail between the allocation and the binding.
func TestAnAllocationThatThePodCannotUseIsReplaced(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addGPUNode(w, "n1", "small")
		requestGPU(w, "a", anyGPU())
		w.Delete(podKey("a"))
		controltest.Update(w, gpuClaimKey("a"), func(c *resourcev1.ResourceClaim) { c.Status.ReservedFor = nil })
		controltest.Update(w, journal.Key[*corev1.Node]("", "n1"), func(n *corev1.Node) { n.Spec.Unschedulable = true })
		addGPUNode(w, "n2", "small")
		w.Create(podWithGPU("b", "a"))
		if node, device := nodeOf(w, "b"), gpuOf(w, "a"); node != "n2" || device != "n2/gpu-0" {
			t.Errorf("the pod is on %q with the device %q, want n2's", node, device)
		}
	})
}

func TestAPrioritizedListPrefersItsFirstEntry(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addGPUNode(w, "n1", "small")
		addGPUNode(w, "n2", "large")
		addGPUNode(w, "n3", "small")
		request := resourcev1.DeviceRequest{Name: "gpu", FirstAvailable: []resourcev1.DeviceSubRequest{
			{Name: "large", DeviceClassName: "gpu", Selectors: ofModel("large")},
			{Name: "small", DeviceClassName: "gpu", Selectors: ofModel("small")},
		}}
		requestGPU(w, "first", request)
		requestGPU(w, "second", request)
		if first, second := nodeOf(w, "first"), nodeOf(w, "second"); first != "n2" || second == "" {
			t.Errorf("the pods are on %q and %q, want the large GPU's node and then another", first, second)
		}
	})
}

func TestAdminAccessNeitherWaitsForADeviceNorHoldsIt(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addGPUNode(w, "n1", "small")
		monitor := anyGPU()
		monitor.Exactly.AdminAccess = new(true)
		requestGPU(w, "before", monitor)
		wantWhy(w, "before", "admin access requires the label")
		controltest.Update(w, journal.Key[*corev1.Namespace]("", "default"), func(ns *corev1.Namespace) {
			metav1.SetMetaDataLabel(&ns.ObjectMeta, resourcev1.DRAAdminNamespaceLabelKey, "true")
		})
		requestGPU(w, "user", anyGPU())
		requestGPU(w, "after", monitor)
		for _, name := range []string{"before", "user", "after"} {
			if got := gpuOf(w, name); got != "n1/gpu-0" {
				t.Errorf("claim %s has the device %q, want the only one", name, got)
			}
		}
	})
}

func TestWhyAPodGetsNoDevice(t *testing.T) {
	for want, change := range map[string]func(*resourcev1.ExactDeviceRequest){
		"device class tpu does not exist":               func(r *resourcev1.ExactDeviceRequest) { r.DeviceClassName = "tpu" },
		"too few devices that match its ResourceClaims": func(r *resourcev1.ExactDeviceRequest) { r.Selectors = ofModel("huge") },
		"a taint on the devices for its ResourceClaims": func(r *resourcev1.ExactDeviceRequest) { r.Selectors = ofModel("broken") },
		"no such key: colour": func(r *resourcev1.ExactDeviceRequest) {
			r.Selectors = selecting(fmt.Sprintf("device.attributes[%q].colour == 'red'", gpuDriver))
		},
	} {
		t.Run(want, func(t *testing.T) {
			controltest.Run(t, func(w *controltest.World) {
				addGPUNode(w, "n1", "broken", "small")
				w.Put(&resourcev1.DeviceTaintRule{ObjectMeta: metav1.ObjectMeta{Name: "broken"}, Spec: resourcev1.DeviceTaintRuleSpec{
					DeviceSelector: &resourcev1.DeviceTaintSelector{Device: new("gpu-0")},
					Taint:          resourcev1.DeviceTaint{Key: "broken", Effect: resourcev1.DeviceTaintEffectNoSchedule},
				}})
				request := anyGPU()
				change(request.Exactly)
				requestGPU(w, "stuck", request)
				wantWhy(w, "stuck", want)
				requestGPU(w, "other", anyGPU())
				if got := gpuOf(w, "other"); got != "n1/gpu-1" {
					t.Errorf("another claim has the device %q, want the one without a taint", got)
				}
			})
		})
	}
}

func TestAPodWaitsForTheClaimOfItsTemplate(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addGPUNode(w, "n1", "small")
		addNode(w, "plain", "4", nil)
		p := w.Create(podWithCPU("p", "", func(s *corev1.PodSpec) {
			s.ResourceClaims = []corev1.PodResourceClaim{{Name: "gpu", ResourceClaimTemplateName: new("gpu")}}
		}))
		wantWhy(w, "p", `resourceclaimtemplate "gpu" not found`)
		if events := w.Reasons("default", "p"); !slices.Equal(events, []string{"FailedScheduling×1"}) {
			t.Errorf("the pod's Events are %v, want one for the missing template", events)
		}
		claim := gpuClaim("p-gpu", anyGPU())
		w.Put(&resourcev1.ResourceClaimTemplate{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "gpu"}, Spec: resourcev1.ResourceClaimTemplateSpec{Spec: claim.Spec},
		})
		wantWhy(w, "p", "has not been created from the template gpu yet")
		claim.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(p, corev1.SchemeGroupVersion.WithKind("Pod"))}
		w.Put(claim)
		bound := controltest.Update(w, podKey("p"), func(p *corev1.Pod) {
			p.Status.ResourceClaimStatuses = []corev1.PodResourceClaimStatus{{Name: "gpu", ResourceClaimName: &claim.Name}}
		})
		if node := nodeOf(w, "p"); node != "n1" {
			t.Fatalf("the pod is on %q, want n1", node)
		}

		// A replacement gets a new claim, and so needs a free device.
		bound = bound.DeepCopy()
		bound.Spec.NodeName = "n1"
		otherNode := scheduler.OtherNode(w.Journal.Hub())
		if node := otherNode(bound); node != "" {
			t.Errorf("a replacement fits on %s, which has no device", node)
		}
		addGPUNode(w, "n2", "small")
		if node := otherNode(bound); node != "n2" {
			t.Errorf("a replacement fits on %q, want n2", node)
		}
	})
}

// The eviction of a lost node's pods releases their claim, so their replacements can get another node's device.
func TestTheReplacementOfAPodCountsOnItsClaimsRelease(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addGPUNode(w, "n1", "small")
		requestGPU(w, "a", anyGPU())
		w.Create(podWithGPU("b", "a"))
		controltest.Update(w, journal.Key[*corev1.Node]("", "n1"), func(n *corev1.Node) { n.Spec.Unschedulable = true })
		addNode(w, "plain", "4", nil)
		forecast, pod := scheduler.NewForecast(w.Journal.Hub()), w.Get(podKey("a")).(*corev1.Pod)
		if obstacle := forecast.Reserve(pod, time.Now()); !strings.Contains(obstacle, "cannot allocate all claims") {
			t.Errorf("without a free device, the obstacle is %q", obstacle)
		}
		addGPUNode(w, "n2", "small")
		if obstacle := forecast.Reserve(pod, time.Now()); obstacle != "" {
			t.Errorf("with a free device, the obstacle is %q, want none", obstacle)
		}
	})
}

// The first node satisfies the selector. On the second, it reads an attribute that the device lacks, which is an error.
func TestASelectorErrorOnOneNodeKeepsThePodPending(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addGPUNode(w, "n1", "small")
		addGPUNode(w, "n2", "large")
		request := anyGPU()
		request.Exactly.Selectors = selecting(fmt.Sprintf("device.attributes[%[1]q].model == 'small' || device.attributes[%[1]q].fast", gpuDriver))
		requestGPU(w, "p", request)
		if node := nodeOf(w, "p"); node != "" {
			t.Fatalf("the pod is on %s, want it pending", node)
		}
		if status := schedulingStatus(w, "p"); !strings.Contains(status, "CEL runtime error") {
			t.Errorf("the pod's condition says %q, want the selector's error", status)
		}
		wantWhy(w, "p", "CEL runtime error")
	})
}
