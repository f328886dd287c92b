package apiserver

import (
	"context"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/validation/field"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/kubernetes/pkg/apis/core"
	"k8s.io/kubernetes/plugin/pkg/admission/network/denyserviceexternalips"

	"github.com/troupe-sh/troupe/api"
)

// ExternalIPs is the policy for the externalIPs of Services. It applies only to addresses
// that a request adds, so a stored Service can always be updated.
type ExternalIPs struct {
	Ranges api.Ranges // reserved address ranges, in which an external IP is invalid
	Deny   bool       // enables Kubernetes' admission plugin DenyServiceExternalIPs
}

func externalIPsOf(svc *core.Service) []string {
	if svc == nil {
		return nil
	}
	//lint:ignore SA1019 Services may still set the field
	return svc.Spec.ExternalIPs
}

// RejectExternalIPs rejects the new externalIPs of a Service that are reserved. reserved returns a description of
// the range that contains ip, or "" if ip is allowed.
func RejectExternalIPs(req kadmission.Attributes, reserved func(ip string) string) error {
	svc, ok := req.GetObject().(*core.Service)
	if !ok || req.GetSubresource() != "" {
		return nil
	}
	old, _ := req.GetOldObject().(*core.Service)
	var errs field.ErrorList
	for i, ip := range externalIPsOf(svc) {
		if reservedRange := reserved(ip); reservedRange != "" && !slices.Contains(externalIPsOf(old), ip) {
			errs = append(errs, field.Invalid(field.NewPath("spec", "externalIPs").Index(i), ip, "must not be in "+reservedRange))
		}
	}
	if len(errs) > 0 {
		return apierrors.NewInvalid(core.Kind("Service"), svc.Name, errs)
	}
	return nil
}

func (e ExternalIPs) validate(ctx context.Context, req kadmission.Attributes) error {
	_, isService := req.GetObject().(*core.Service)
	if err := RejectExternalIPs(req, e.Ranges.Containing); err != nil {
		return err
	}
	if !e.Deny || !isService {
		return nil
	}
	// The plugin's constructor is not exported, so get it through a registry.
	plugins := kadmission.NewPlugins()
	denyserviceexternalips.Register(plugins)
	plugin, err := plugins.InitPlugin(denyserviceexternalips.PluginName, nil, kadmission.PluginInitializers{})
	if err != nil {
		return apierrors.NewInternalError(err)
	}
	return plugin.(kadmission.ValidationInterface).Validate(ctx, req, nil)
}
