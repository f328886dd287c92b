package apiserver

import (
	"net/netip"
	"strings"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api"
)

// A Service cannot add an external IP in the pod or Service range, or any with Deny. It can keep those that it has.
func TestExternalIPsPolicy(t *testing.T) {
	t.Parallel()
	const allowed, invalid, forbidden = metav1.StatusReasonUnknown, metav1.StatusReasonInvalid, metav1.StatusReasonForbidden
	service := func(ips string) *core.Service {
		//lint:ignore SA1019 the field is what is tested
		return &core.Service{Spec: core.ServiceSpec{ExternalIPs: strings.Fields(ips)}}
	}
	for _, c := range []struct {
		deny        bool
		stored, ips string // no stored addresses: a create
		want        metav1.StatusReason
	}{
		// 10.96.0.10 is in the Service range, 10.244.3.4 in the pod range, and 192.0.2.x in neither.
		{false, "", "192.0.2.7", allowed},
		{false, "", "192.0.2.7 10.96.0.10", invalid},
		{false, "192.0.2.7", "10.244.3.4", invalid},
		{false, "10.96.0.10", "10.96.0.10 192.0.2.7", allowed},
		{true, "", "", allowed},
		{true, "", "192.0.2.7", forbidden},
		{true, "192.0.2.7 10.96.0.10", "10.96.0.10", allowed},
		{true, "192.0.2.7", "192.0.2.7 192.0.2.8", forbidden},
	} {
		policy := ExternalIPs{Deny: c.deny, Ranges: api.Ranges{Pods: netip.MustParsePrefix("10.244.0.0/16"), Services: netip.MustParsePrefix("10.96.0.0/16")}}
		var old runtime.Object
		operation := kadmission.Create
		if c.stored != "" {
			old, operation = service(c.stored), kadmission.Update
		}
		err := policy.validate(t.Context(), kadmission.NewAttributesRecord(service(c.ips), old, core.Kind("Service").WithVersion("v1"), "default", "web",
			core.Resource("services").WithVersion("v1"), "", operation, nil, false, nil))
		if apierrors.ReasonForError(err) != c.want || (err == nil) != (c.want == allowed) {
			t.Errorf("%+v: admission returned %v", c, err)
		}
	}
}
