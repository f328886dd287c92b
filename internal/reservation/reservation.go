// Package reservation keeps a Compose project's hosts and published ports while the project is down.
//
// Before "troupe compose" deletes an Ingress or a LoadBalancer Service, it stores that object's claims in a ConfigMap,
// the reservation. A claim is a host, or a port such as "8080/TCP". Only admission reads reservations: it refuses a
// new claim that a Compose project holds or has reserved, unless the user can edit that project's namespace. So no
// other tenant can wait for the claim, and a reservation has no effect on traffic.
package reservation

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

const (
	// Suffix ends the name of a reservation.
	Suffix  = "-reservation"
	label   = "compose.troupe.sh/reservation"
	dataKey = "reserved"
)

// New returns the reservation for the claims of an Ingress or a Service.
func New(holder metav1.Object, claims []string) *corev1.ConfigMap {
	return &corev1.ConfigMap{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "ConfigMap"},
		ObjectMeta: metav1.ObjectMeta{
			Namespace: holder.GetNamespace(),
			Name:      holder.GetName() + Suffix,
			Labels:    labels.Merge(holder.GetLabels(), labels.Set{label: "true"}),
		},
		Data: map[string]string{dataKey: strings.Join(claims, " ")},
	}
}

// Is reports whether a ConfigMap is a reservation.
func Is(o metav1.Object) bool {
	return strings.HasSuffix(o.GetName(), Suffix) && o.GetLabels()[label] == "true"
}

// Claims returns what a ConfigMap reserves.
func Claims(c *corev1.ConfigMap) []string {
	if !Is(c) {
		return nil
	}
	return strings.Fields(c.Data[dataKey])
}

// Port returns the claim for a port on the nodes' addresses.
func Port(port int32, protocol corev1.Protocol) string { return fmt.Sprintf("%d/%s", port, protocol) }

// HeldPorts returns the claims that the built-in load balancer has granted to a Service. A Service with an address
// of its own has none.
func HeldPorts(s *corev1.Service) (claims []string) {
	for _, address := range s.Status.LoadBalancer.Ingress {
		for _, p := range address.Ports {
			claims = append(claims, Port(p.Port, p.Protocol))
		}
	}
	slices.Sort(claims)
	return slices.Compact(claims)
}
