package mounter

import (
	"context"
	"time"

	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/kubernetes"
	clientresourcev1 "k8s.io/client-go/kubernetes/typed/resource/v1"
)

// registrationTime is how long running drivers have to register with a new DRA manager.
const registrationTime = 30 * time.Second

// sliceWiper is the DRA manager's API client. A new manager deletes all ResourceSlices of its node, and a driver takes
// half a minute to publish them again. Here the manager starts because a driver is already running, so this client
// delays that request, and spares the drivers that have registered meanwhile.
type sliceWiper struct {
	kubernetes.Interface
	devices *devices
}

// ResourceV1 implements [kubernetes.Interface].
func (w sliceWiper) ResourceV1() clientresourcev1.ResourceV1Interface {
	return resourceClient{w.Interface.ResourceV1(), w.devices}
}

type resourceClient struct {
	clientresourcev1.ResourceV1Interface
	devices *devices
}

// ResourceSlices implements [clientresourcev1.ResourceV1Interface].
func (c resourceClient) ResourceSlices() clientresourcev1.ResourceSliceInterface {
	return sliceClient{c.ResourceV1Interface.ResourceSlices(), c.devices}
}

type sliceClient struct {
	clientresourcev1.ResourceSliceInterface
	devices *devices
}

// DeleteCollection implements [clientresourcev1.ResourceSliceInterface].
func (c sliceClient) DeleteCollection(ctx context.Context, options metav1.DeleteOptions, list metav1.ListOptions) error {
	selector, err := fields.ParseSelector(list.FieldSelector)
	if err != nil {
		return err
	}
	if _, oneDriver := selector.RequiresExactMatch(resourcev1.ResourceSliceSelectorDriver); !oneDriver {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(registrationTime):
		}
		for _, driver := range c.devices.registeredDrivers() {
			selector = fields.AndSelectors(selector, fields.OneTermNotEqualSelector(resourcev1.ResourceSliceSelectorDriver, driver))
		}
		list.FieldSelector = selector.String()
	}
	return c.ResourceSliceInterface.DeleteCollection(ctx, options, list)
}
