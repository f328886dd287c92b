package compose

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/internal/reservation"
	"github.com/troupe-sh/troupe/messages"
)

// claimsHeldBy returns the hosts of an Ingress, or the ports that a Service has on the nodes.
func claimsHeldBy(o *object) []string {
	switch o.GetKind() {
	case kindIngress:
		return ingressapi.Hosts(decode[networkingv1.Ingress](o))
	case kindService:
		return reservation.HeldPorts(decode[corev1.Service](o))
	}
	return nil
}

func isReservation(o *object) bool { return o.GetKind() == kindConfigMap && reservation.Is(o) }

// reserve keeps the hosts and ports of objects that are about to be deleted.
func (t *target) reserve(ctx context.Context, objects []*object) error {
	configMaps := t.kube.CoreV1().ConfigMaps(t.namespace)
	for _, o := range objects {
		claims := claimsHeldBy(o)
		if len(claims) == 0 {
			continue
		}
		desired := reservation.New(o, claims)
		if old := t.existing[key{kindConfigMap, desired.Name}]; old != nil && t.owns(old) { // the newest reservation of a claim counts
			if err := configMaps.Delete(ctx, old.GetName(), metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
				return fmt.Errorf("delete %s: %w", keyOf(old), err)
			}
		}
		_, err := configMaps.Create(ctx, desired, metav1.CreateOptions{})
		if apierrors.IsForbidden(err) || apierrors.IsAlreadyExists(err) { // as with a quota
			t.warn("another namespace can take %s: %v", strings.Join(claims, ", "), err)
		} else if err != nil {
			return fmt.Errorf("reserve %s: %w", strings.Join(claims, ", "), err)
		}
	}
	return nil
}

// releaseReservations deletes the reservations that the plan makes obsolete. The plan's own hosts and ports must be in use.
func (u *up) releaseReservations(ctx context.Context) error {
	list, err := u.objects(kindConfigMap).List(ctx, metav1.ListOptions{LabelSelector: u.selector.String()})
	if err != nil {
		return err
	}
	var all []*object
	for i := range list.Items {
		all = append(all, &list.Items[i])
	}
	return u.removeAll(ctx, obsoleteObjects(u.plan, filter(all, isReservation), u.removesService), nil)
}

// withdraw takes back the request of an Ingress or a Service for what another app has. The object would otherwise get
// that host or port as soon as the other app stops.
func (u *up) withdraw(ctx context.Context, planned, live *object, conflict *messages.Reason) error {
	before := u.existing[keyOf(live)]
	held := claimsHeldBy(live)
	switch {
	case live.GetKind() == kindService && len(held) > 0:
		kept := planned.DeepCopy()
		ports, _, _ := unstructured.NestedSlice(kept.Object, "spec", "ports")
		declared := decode[corev1.ServiceSpec](kept, "spec").Ports
		var free []any
		for i, p := range declared {
			if slices.Contains(held, reservation.Port(p.Port, p.Protocol)) {
				free = append(free, ports[i])
			}
		}
		return errors.Join(unstructured.SetNestedSlice(kept.Object, free, "spec", "ports"), u.apply(ctx, kept))
	case live.GetKind() == kindService:
	case conflict.Code == catalog.PortTaken: // the Ingress has its host, but a node's proxy lacks a port
		return nil
	case before != nil && !slices.Equal(claimsHeldBy(before), held):
		return u.apply(ctx, manifestOf(before))
	}
	return u.remove(ctx, live, nil)
}
