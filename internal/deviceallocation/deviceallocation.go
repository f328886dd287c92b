// Package deviceallocation finds devices for ResourceClaims with Kubernetes' allocator, given the objects of
// dynamic resource allocation. It stores nothing: the scheduler commits the results.
package deviceallocation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/dynamic-resource-allocation/cel"
	"k8s.io/dynamic-resource-allocation/structured"
	"k8s.io/kubernetes/pkg/features"
	"k8s.io/utils/ptr"
)

// Timeout limits all searches of one [Allocator] together. A claim's constraints can make the search exponential, and
// the scheduler handles no other pod meanwhile.
const Timeout = 2 * time.Second

// ErrTimeout reports that the searches have exceeded [Timeout].
var ErrTimeout = fmt.Errorf("the search for devices took more than %v: use fewer or simpler selectors and constraints", Timeout)

// Inventory is the cluster's devices and their use. Its objects are not modified.
type Inventory struct {
	Classes    []*resourcev1.DeviceClass
	Slices     []*resourcev1.ResourceSlice
	TaintRules []*resourcev1.DeviceTaintRule
	Claims     []*resourcev1.ResourceClaim // their allocated devices are not available
}

// WithoutClaims returns the inventory as if no device were in use.
func (in Inventory) WithoutClaims() Inventory {
	in.Claims = nil
	return in
}

// WithoutTaints returns the inventory as if no device had a taint.
func (in Inventory) WithoutTaints() Inventory {
	in.TaintRules = nil
	in.Slices = slices.Clone(in.Slices)
	for i, slice := range in.Slices {
		in.Slices[i] = slice.DeepCopy()
		for j := range slice.Spec.Devices {
			in.Slices[i].Spec.Devices[j].Taints = nil
		}
	}
	return in
}

// Allocator finds devices for the claims of one pod.
type Allocator struct {
	inventory Inventory
	allocator structured.Allocator // created by the first search
	spent     time.Duration
}

// New returns an Allocator for the devices in an inventory.
func New(in Inventory) *Allocator { return &Allocator{inventory: in} }

// Allocate returns an allocation for each claim, or nil if node cannot satisfy all of them. An error concerns the claims
// and so all nodes, unless [IsNodeError] reports otherwise.
func (a *Allocator) Allocate(node *corev1.Node, claims []*resourcev1.ResourceClaim) (results []resourcev1.AllocationResult, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), Timeout-a.spent)
	defer cancel()
	began := time.Now()
	defer func() { a.spent += time.Since(began) }()
	if a.allocator == nil {
		in := a.inventory
		if a.allocator, err = structured.NewAllocator(ctx, enabledFeatures(), in.allocated(), classLister(in.Classes), in.taintedSlices(), selectors()); err != nil {
			return nil, err
		}
	}
	results, err = a.allocator.Allocate(ctx, node, claims)
	if err != nil && ctx.Err() != nil {
		return nil, ErrTimeout
	}
	return results, err
}

// Spent returns the duration of the searches so far. It is zero for a nil Allocator.
func (a *Allocator) Spent() time.Duration {
	if a == nil {
		return 0
	}
	return a.spent
}

// IsNodeError reports whether an error of [Allocator.Allocate] rules out only that node.
func IsNodeError(err error) bool { return errors.Is(err, structured.ErrFailedAllocationOnNode) }

// enabledFeatures follows the API server's feature gates. Binding conditions are left out, so a device that has some is
// never allocated.
func enabledFeatures() structured.Features {
	enabled := utilfeature.DefaultFeatureGate.Enabled
	return structured.Features{
		AdminAccess:             enabled(features.DRAAdminAccess),
		PrioritizedList:         enabled(features.DRAPrioritizedList),
		PartitionableDevices:    enabled(features.DRAPartitionableDevices),
		DeviceTaints:            enabled(features.DRADeviceTaints),
		ConsumableCapacity:      enabled(features.DRAConsumableCapacity),
		FractionalCapacityRange: enabled(features.DRAFractionalCapacityRange),
	}
}

// selectors returns the cache of compiled CEL expressions.
var selectors = sync.OnceValue(func() *cel.Cache {
	const size = 32
	return cel.NewCache(size, cel.Features{EnableConsumableCapacity: enabledFeatures().ConsumableCapacity})
})

// allocated returns the devices and capacity that the claims hold.
func (in Inventory) allocated() structured.AllocatedState {
	state := structured.AllocatedState{
		AllocatedDevices:         sets.New[structured.DeviceID](),
		AllocatedSharedDeviceIDs: sets.New[structured.SharedDeviceID](),
		AggregatedCapacity:       structured.NewConsumedCapacityCollection(),
	}
	for _, claim := range in.Claims {
		if claim.Status.Allocation == nil {
			continue
		}
		for _, result := range claim.Status.Allocation.Devices.Results {
			id := structured.MakeDeviceID(result.Driver, result.Pool, result.Device)
			switch {
			case ptr.Deref(result.AdminAccess, false): // the device stays available
			case result.ShareID == nil:
				state.AllocatedDevices.Insert(id)
			default:
				state.AllocatedSharedDeviceIDs.Insert(structured.MakeSharedDeviceID(id, result.ShareID))
				state.AggregatedCapacity.Insert(structured.NewDeviceConsumedCapacity(id, result.ConsumedCapacity))
			}
		}
	}
	return state
}

// taintedSlices returns the slices with the taints that the rules add to their devices.
func (in Inventory) taintedSlices() []*resourcev1.ResourceSlice {
	all := slices.Clone(in.Slices)
	for i, original := range in.Slices {
		for _, rule := range in.TaintRules {
			for j, device := range original.Spec.Devices {
				if !selects(rule.Spec.DeviceSelector, original, device.Name) {
					continue
				}
				if all[i] == original {
					all[i] = original.DeepCopy()
				}
				tainted := &all[i].Spec.Devices[j]
				tainted.Taints = append(tainted.Taints, rule.Spec.Taint)
			}
		}
	}
	return all
}

// selects reports whether a rule applies to a device. A rule without a selector applies to none.
func selects(selector *resourcev1.DeviceTaintSelector, slice *resourcev1.ResourceSlice, device string) bool {
	if selector == nil {
		return false
	}
	matches := func(want *string, value string) bool { return want == nil || *want == value }
	return matches(selector.Driver, slice.Spec.Driver) && matches(selector.Pool, slice.Spec.Pool.Name) && matches(selector.Device, device)
}

type classLister []*resourcev1.DeviceClass

// List implements [structured.DeviceClassLister].
func (l classLister) List() ([]*resourcev1.DeviceClass, error) { return l, nil }

// Get implements [structured.DeviceClassLister].
func (l classLister) Get(name string) (*resourcev1.DeviceClass, error) {
	for _, class := range l {
		if class.Name == name {
			return class, nil
		}
	}
	return nil, fmt.Errorf("device class %s does not exist", name)
}
