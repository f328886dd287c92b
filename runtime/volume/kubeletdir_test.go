package volume

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// Tools such as backup agents read other pods' volumes through a hostPath at, above or below kubelet's pod directory.
// "/" does not count, which monitoring agents mount, nor does the Bidirectional mount of a CSI driver.
func TestWhichPodsReadThePodDirectories(t *testing.T) {
	for _, c := range []struct {
		path        string
		propagation corev1.MountPropagationMode
		want        bool
	}{
		{"/var/lib/kubelet/pods", corev1.MountPropagationHostToContainer, true},
		{"/var/lib/kubelet/pods/uid/", corev1.MountPropagationNone, true},
		{"/var/lib", corev1.MountPropagationNone, true},
		{"/var/lib/kubelet", corev1.MountPropagationBidirectional, false},
		{"/var/lib/kubelet/pod-resources", corev1.MountPropagationNone, false},
		{"/var/lib/kube", corev1.MountPropagationNone, false},
		{"/", corev1.MountPropagationHostToContainer, false},
	} {
		p := &corev1.Pod{Spec: corev1.PodSpec{
			Volumes:    []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: c.path}}}},
			Containers: []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "v", MountPropagation: &c.propagation}}}},
		}}
		if got := readsPodDirs(p, "/var/lib/kubelet/pods"); got != c.want {
			t.Errorf("%s with %s: got %t, want %t", c.path, c.propagation, got, c.want)
		}
	}
}

// want is part of the mount options, with the page size in bytes, or of the error. A medium without a size takes it
// from the pod's requests.
func TestThePageSizeOfAHugePagesVolume(t *testing.T) {
	for _, c := range []struct{ medium, requests, want string }{
		{"HugePages", "cpu hugepages-2Mi", "pagesize=2097152"},
		{"HugePages-1Gi", "hugepages-2Mi hugepages-1Gi", "pagesize=1073741824"},
		{"HugePages", "hugepages-2Mi hugepages-1Gi", "several sizes"},
		{"HugePages-1Gi", "hugepages-2Mi", "needs a matching resource limit"},
		{"HugePages-big", "hugepages-2Mi", `medium "HugePages-big"`},
	} {
		requests := corev1.ResourceList{}
		for name := range strings.FieldsSeq(c.requests) {
			requests[corev1.ResourceName(name)] = resource.MustParse("1Gi")
		}
		p := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: requests}}}}}
		got, err := hugetlbfsOptions(p, corev1.StorageMedium(c.medium))
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s with %s: %s, want %s", c.medium, c.requests, got, c.want)
		}
	}
}
