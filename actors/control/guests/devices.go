package guests

import (
	"context"

	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/controller/devicetainteviction"
	"k8s.io/kubernetes/pkg/controller/resourceclaim"

	"github.com/troupe-sh/troupe/internal/deviceclaims"
)

// devices lists the controllers of dynamic resource allocation. The scheduler allocates the devices.
var devices = []Guest{
	{
		Name: "resourceclaim", Why: "creates ResourceClaims from templates, and releases them when their pods terminate",
		Kinds:   []string{deviceclaims.Claims, deviceclaims.Templates},
		Account: "resource-claim-controller", Package: controllers + "resourceclaim",
		New: func(ctx context.Context, h Host) (func(context.Context), error) {
			resource := h.Informers.Resource().V1()
			c, err := resourceclaim.NewController(klog.FromContext(ctx), h.Client, h.Informers.Core().V1().Pods(),
				nil, // PodGroups are not served
				resource.ResourceClaims(), resource.ResourceClaimTemplates())
			return func(ctx context.Context) { c.Run(ctx, 5) }, err
		},
	},
	{
		Name: "devicetaints", Why: "evicts the pods whose devices have a NoExecute taint",
		Kinds:   []string{deviceclaims.Claims, deviceclaims.TaintRules},
		Account: deviceTaintsAccount, Package: controllers + "devicetainteviction",
		New: func(_ context.Context, h Host) (func(context.Context), error) {
			resource := h.Informers.Resource().V1()
			c := devicetainteviction.New(h.Client, h.Informers.Core().V1().Pods(), resource.ResourceClaims(), resource.ResourceSlices(),
				resource.DeviceTaintRules(), resource.DeviceClasses(), deviceTaintsAccount)
			return func(ctx context.Context) {
				if err := c.Run(ctx, 8); err != nil && ctx.Err() == nil {
					klog.FromContext(ctx).Error(err, "the eviction for device taints has stopped")
				}
			}, nil
		},
	},
}

const deviceTaintsAccount = "device-taint-eviction-controller"
