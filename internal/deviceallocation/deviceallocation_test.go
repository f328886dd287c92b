package deviceallocation

import (
	"errors"
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Each request fits by itself, and the allocator tries all combinations before it finds that one device is missing.
func TestAnExponentialSearchTimesOut(t *testing.T) {
	const devices = 30
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}}
	slice := &resourcev1.ResourceSlice{Spec: resourcev1.ResourceSliceSpec{Driver: "d", NodeName: &node.Name, Pool: resourcev1.ResourcePool{Name: "n", ResourceSliceCount: 1}}}
	for i := range devices {
		slice.Spec.Devices = append(slice.Spec.Devices, resourcev1.Device{Name: fmt.Sprint("d", i)})
	}
	claim := &resourcev1.ResourceClaim{}
	for i := range devices + 1 {
		claim.Spec.Devices.Requests = append(claim.Spec.Devices.Requests, resourcev1.DeviceRequest{
			Name:    fmt.Sprint("r", i),
			Exactly: &resourcev1.ExactDeviceRequest{DeviceClassName: "any", AllocationMode: resourcev1.DeviceAllocationModeExactCount, Count: 1},
		})
	}
	a := New(Inventory{Classes: []*resourcev1.DeviceClass{{ObjectMeta: metav1.ObjectMeta{Name: "any"}}}, Slices: []*resourcev1.ResourceSlice{slice}})
	a.spent = Timeout - 20*time.Millisecond // as after searches on other nodes
	if _, err := a.Allocate(node, []*resourcev1.ResourceClaim{claim}); !errors.Is(err, ErrTimeout) {
		t.Errorf("got %v, want ErrTimeout", err)
	}
}
