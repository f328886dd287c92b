package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
)

// addressTimeout bounds the wait for an address, which a load balancer add-on may never assign.
const addressTimeout = 10 * time.Second

// reportAddresses fails if another app has one of the project's ports or hosts.
func (u *up) reportAddresses(ctx context.Context) error {
	return concurrently(ofKind(u.plan.Objects(), kindService, kindIngress), func(o *object) error { return u.reportAddress(ctx, o) })
}

// summarize prints the project's remaining problems and its URLs.
func (u *up) summarize(ctx context.Context) {
	objects := u.plan.Objects()
	for _, o := range ofKind(objects, kindPVC, kindDeployment, kindJob) {
		reason := u.why(ctx, o)
		alreadyWarned := reason.GetCode() == catalog.SizeNotEnforced && slices.Contains(u.unenforced, o)
		if reason.GetSeverity() >= messages.Severity_SEVERITY_WARNING && !alreadyWarned {
			u.warn("%s: %s", keyOf(o), rootcause.Text(reason))
		}
	}
	for _, s := range u.plan.Services {
		u.warnOfPortDifferences(s)
		for _, url := range s.URLs {
			u.report("%s: %s", s.Name, url)
		}
	}
	if slices.ContainsFunc(ofKind(objects, kindService), u.canHideClients) {
		u.report("published ports can hide clients' addresses, as on a node that does not run the service, so apps must not trust private ones")
	}
	u.report("project %s is up in namespace %s", u.projectName, u.namespace)
}

func (u *up) canHideClients(service *object) bool {
	showsAll := showsClients(service) && len(u.nodes) == 1 && !ignoresAddressAnnotations(u.nodes[0])
	return publishesPorts(service) && !showsAll
}

func publishesPorts(service *object) bool {
	return ingressnet.IsExposed(decode[corev1.Service](service))
}

// reportAddress waits until a Service or an Ingress is published, and prints a Service's ports.
func (u *up) reportAddress(ctx context.Context, o *object) error {
	if o.GetKind() == kindService && !publishesPorts(o) {
		return nil
	}
	defer output.Await(u.ErrOut, "%s to get an address", keyOf(o))()
	var applied *object
	err := poll(ctx, addressTimeout, func(ctx context.Context) (bool, error) {
		live, err := u.objects(o.GetKind()).Get(ctx, o.GetName(), metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		applied = live
		addresses := decode[corev1.LoadBalancerStatus](live, "status", "loadBalancer").Ingress
		spec := decode[corev1.ServiceSpec](live, "spec")
		if len(addresses) == 0 && spec.Type != corev1.ServiceTypeNodePort {
			return false, nil
		}
		for _, p := range spec.Ports {
			endpoint := fmt.Sprint("node port ", p.NodePort)
			if len(addresses) > 0 {
				endpoint = net.JoinHostPort(cmp.Or(addresses[0].IP, addresses[0].Hostname), fmt.Sprint(p.Port))
			}
			u.report("%s: %s -> %s/%s", serviceOf(o), endpoint, &p.TargetPort, p.Protocol)
		}
		return true, nil
	})
	if applied == nil || err != nil && !errors.Is(err, errTimeout) {
		return err
	}
	switch conflict := findConflict(u.why(ctx, o)); {
	case conflict != nil && (err != nil || conflict.Severity >= messages.Severity_SEVERITY_ERROR):
		refusal := fmt.Errorf(`service %q has started, but cannot be published: resolve the conflict, and repeat "up"`, serviceOf(o))
		return errors.Join(withCause(refusal, conflict), u.withdraw(ctx, o, applied, conflict))
	case conflict != nil: // as on only some of the nodes
		u.warn("%s %s", conflict.Subject, conflict.Text)
	case err != nil:
		u.warn(`%s has no address yet: run "troupe -n %s why %[1]s"`, keyOf(o), u.namespace)
	}
	return nil
}

// findConflict returns the part of an explanation that reports an occupied port, host or path, or nil.
func findConflict(r *messages.Reason) *messages.Reason {
	if slices.Contains([]catalog.Code{catalog.PortTaken, catalog.HostTaken, catalog.PathTaken}, r.GetCode()) {
		return r
	}
	for _, cause := range r.GetCauses() {
		if conflict := findConflict(cause); conflict != nil {
			return conflict
		}
	}
	return nil
}
