package manifestcheck

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/endpointslice"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rules"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

var ingressKind = schema.GroupKind{Group: "networking.k8s.io", Kind: "Ingress"}

// addIngressProblems adds what a cluster reports in the events of an Ingress and in "troupe why", such as a missing
// Middleware. The API server omits these problems, because the object that resolves one can follow in the same apply.
func (c *cluster) addIngressProblems(objects []*object) {
	state := c.agent.Replica().Snapshot()
	index, pods := ingressindex.Build(state), c.futurePods(objects)
	for o, ing := range stored[*networkingv1.Ingress](c, objects) {
		if !index.Serves(ing) {
			// The API server has reported a class that does not exist.
			if cause := ingress.Unserved(ing, index.Classes()); cause != "" && ingressapi.ClassOf(ing) == "" {
				o.warn("the Ingress " + cause)
			}
			continue
		}
		if !c.settings.Ingress.Enabled {
			o.warn("the Ingress is not served, because the built-in ingress is turned off: remove --ingress=false, or use another controller's class")
			continue
		}
		for _, p := range ingress.Problems(ing, index, reconcile.Lookup(state), ingressindex.List(state)) {
			// A Service can be defined elsewhere, and none has endpoints here.
			if p.Reason == ingress.MissingService || p.AwaitsEndpoint {
				continue
			}
			// The API server hides the objects of other namespaces, but this user has supplied them.
			if i := slices.Index(o.item.Warnings, p.Message.In(ing.Namespace)); i >= 0 {
				o.item.Warnings[i] = p.Message.String()
			}
			o.warn(p.Message.String())
		}
		for _, backend := range ingressapi.Backends(ing) {
			if backend.Service != nil && c.settings.NetworkPolicies {
				o.warn(c.blockedBackend(ing.Namespace, *backend.Service, pods[ing.Namespace])...)
			}
		}
	}
}

// futurePods returns one pod for each Pod and workload, by namespace.
func (c *cluster) futurePods(objects []*object) map[string][]*corev1.Pod {
	pods := map[string][]*corev1.Pod{}
	for _, o := range stored[api.Object](c, objects) {
		if spec, _ := api.PodSpecOf(o); spec != nil {
			meta := metav1.ObjectMeta{Namespace: o.GetNamespace(), Labels: graph.PodLabels(o)}
			pods[meta.Namespace] = append(pods[meta.Namespace], &corev1.Pod{ObjectMeta: meta, Spec: *spec})
		}
	}
	return pods
}

// blockedBackend reports the NetworkPolicies that keep the proxies from the pods of a backend.
func (c *cluster) blockedBackend(namespace string, backend networkingv1.IngressServiceBackend, pods []*corev1.Pod) []string {
	svc := journal.MustGet[*corev1.Service](c.agent.Replica(), namespace, backend.Name)
	if svc == nil || len(svc.Spec.Selector) == 0 {
		return nil
	}
	servicePort, ok := ingress.BackendPort(svc, backend.Port)
	if !ok {
		return nil
	}
	selector := labels.ValidatedSetSelector(svc.Spec.Selector)
	pods = slices.DeleteFunc(slices.Clone(pods), func(p *corev1.Pod) bool { return !selector.Matches(labels.Set(p.Labels)) })
	if len(pods) == 0 { // the workload is defined elsewhere, and its pods have at least these labels
		pods = []*corev1.Pod{{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Labels: svc.Spec.Selector}}}
	}
	proxy := c.settings.Pods.Addr().Next() // that of the first node
	for _, pod := range pods {
		port, err := endpointslice.FindPort(pod, &servicePort)
		if err != nil {
			continue
		}
		endpoint := graph.Endpoint{Pod: pod, Port: int32(port), Protocol: servicePort.Protocol}
		if policies := rules.PoliciesBlockingProxy(c.agent.Replica().Snapshot(), endpoint, proxy); policies != "" {
			return []string{fmt.Sprintf("backend %s is blocked by %s: the ingress proxies of other nodes cannot reach port %d of its pods; "+
				"allow ingress from the pods with the label app.kubernetes.io/name=%s in the namespace %s", svc.Name, policies, port, ingressnet.Service.Name, ingressnet.Service.Namespace)}
		}
	}
	return nil
}
