package compose

import (
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
)

// Without a stable address, a service's name resolves to its pods, and a new pod has a new address.

// awaitOldPods waits until a service's name no longer resolves to replaced pods, whose addresses a starting client could keep.
func (u *up) awaitOldPods(ctx context.Context, service string) {
	workload := u.existing[key{kindDeployment, convert.Name(service)}]
	if workload == nil || !u.hasNewTemplate(ctx, workload) {
		return
	}
	defer output.Await(u.ErrOut, "the old pods of service %s to stop", service)()
	_ = poll(ctx, u.waitTimeout, func(ctx context.Context) (bool, error) { // after a timeout, the client starts anyway
		o, err := u.observe(ctx, workload, started)
		return err == nil && !o.terminating, err
	})
}

// hasNewTemplate reports whether a workload's pod template has changed since it was read.
func (u *up) hasNewTemplate(ctx context.Context, before *object) bool {
	live, err := u.objects(before.GetKind()).Get(ctx, before.GetName(), metav1.GetOptions{})
	return err == nil && !equality.Semantic.DeepEqual(templateOf(before), templateOf(live))
}

// warnOfNewAddresses names the services that kept running while a dependency changed its address.
func (u *up) warnOfNewAddresses(ctx context.Context) {
	for _, s := range u.plan.Services {
		u.warnOfAllowLists(s)
		name := s.Workload.GetName()
		before, service := u.existing[key{kindDeployment, name}], u.existing[key{kindService, name}]
		wasHeadless := service != nil && decode[corev1.Service](service).Spec.ClusterIP == corev1.ClusterIPNone
		isStable := hasStableAddress(u.existing, s.Name) && u.keepsAddress(s.Name) && !slices.ContainsFunc(u.nodes, ignoresAddressAnnotations)
		addressFollowsPod := before != nil && wasHeadless && !isStable
		if !addressFollowsPod || !u.hasNewTemplate(ctx, before) {
			continue
		}
		var clients []string
		for _, o := range ofKind(u.owned, kindDeployment) {
			if slices.Contains(strings.Split(o.GetAnnotations()[dependsOnAnnotation], ","), name) && !u.hasNewTemplate(ctx, o) {
				clients = append(clients, o.GetName())
			}
		}
		if len(clients) > 0 {
			u.warn(`service %q has a new IP address: if its clients keep the old one, run "troupe compose restart %s"`, s.Name, strings.Join(clients, " "))
		}
	}
}
