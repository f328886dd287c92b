// Package ingressnet defines the built-in ingress's place in the cluster network: its Service, the
// ports that it reserves on the nodes, and its identity in NetworkPolicies. It does no I/O.
package ingressnet

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
)

// Service is the ingress's name inside the cluster. It also stores the [Claim], because every
// node receives it in order with the Services and pods that the claim restricts.
var Service = api.Key{Resource: "services", Namespace: metav1.NamespaceSystem, Name: "troupe-ingress"}

// YieldAnnotation of [Service] lists the [Exception]s, separated by commas.
const YieldAnnotation = "troupe.sh/yield-ports"

// Claim lists the TCP ports that the ingress reserves on every node where it is not turned off. Pods
// and Services cannot use those host ports without an [Exception].
type Claim struct {
	Ports      []uint16
	Exceptions map[Exception]bool
}

// Exception gives the objects of a namespace precedence over the ingress on a port.
type Exception struct {
	Port      uint16
	Namespace string
}

// String returns PORT=NAMESPACE.
func (e Exception) String() string { return fmt.Sprintf("%d=%s", e.Port, e.Namespace) }

// IsManaged reports whether svc, which has the name of [Service], is the cluster's and not a user's.
func IsManaged(svc *corev1.Service) bool { return svc != nil && svc.Labels[managedByLabel] == manager }

// ClaimOf reads the claim from [Service], which may be nil. It skips malformed exceptions.
func ClaimOf(o api.Object) Claim {
	c := Claim{Exceptions: map[Exception]bool{}}
	svc, _ := o.(*corev1.Service)
	if !IsManaged(svc) {
		return c
	}
	for _, p := range svc.Spec.Ports {
		c.Ports = append(c.Ports, uint16(p.Port))
	}
	for item := range strings.SplitSeq(svc.Annotations[YieldAnnotation], ",") {
		number, namespace, _ := strings.Cut(strings.TrimSpace(item), "=")
		if port, err := strconv.ParseUint(number, 10, 16); err == nil && namespace != "" {
			c.Exceptions[Exception{uint16(port), namespace}] = true
		}
	}
	return c
}

// Annotation returns the value of [YieldAnnotation].
func (c Claim) Annotation() string {
	var items []string
	for e := range c.Exceptions {
		items = append(items, e.String())
	}
	slices.Sort(items)
	return strings.Join(items, ",")
}

// Yields reports whether a namespace has precedence on a port.
func (c Claim) Yields(port uint16, namespace string) bool {
	return c.Exceptions[Exception{port, namespace}]
}

// Keeps reports whether the ingress reserves a node's port, so that the namespace's objects cannot use it.
// A port that the proxy serves is reserved even while the claim is missing.
func (c Claim) Keeps(n Node, port uint16, namespace string) bool {
	claimedOrServed := slices.Contains(c.Ports, port) || slices.Contains(n.Serving, port)
	return !n.Disabled && !c.Yields(port, namespace) && claimedOrServed
}

// Refusal returns the cause and the next step for an object that cannot have a port.
func Refusal(node string) string {
	return fmt.Sprintf("the built-in ingress keeps this port on node %s; use an Ingress or another port, or ask an administrator to start that node with --ingress=false", node)
}

// CheckPod returns an error if a pod needs a host port that the ingress keeps on its node.
func CheckPod(pod *corev1.Pod, lookup func(api.Key) api.Object) error {
	for _, port := range HostPorts(pod) {
		node := NodeOf(lookup(api.Key{Resource: "nodes", Name: pod.Spec.NodeName}))
		if ClaimOf(lookup(Service)).Keeps(node, port, pod.Namespace) {
			return fmt.Errorf("hostPort %d is not available: %s", port, Refusal(pod.Spec.NodeName))
		}
	}
	return nil
}
