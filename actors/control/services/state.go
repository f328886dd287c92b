// Package services maintains the Endpoints and EndpointSlices of each Service from its
// selector and its pods' readiness, and writes the addresses of LoadBalancer Services to their status
// (https://kubernetes.io/docs/concepts/services-networking/service/). For a Service without a
// selector, it mirrors the user's Endpoints to EndpointSlices. Each Service has one actor, in
// the control loop of package reconcile.
package services

//lint:file-ignore SA1019 Endpoints are deprecated, but Kubernetes clients still use them

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kubelabels "k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	endpointsutil "k8s.io/endpointslice/util"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const (
	// Event sources, named as in Kubernetes.
	balancer   = "service-controller"
	endpointer = "endpoint-slice-controller"

	// Values of the managed-by labels, as in Kubernetes.
	endpointsController = "endpoint-controller"
	sliceController     = "endpointslice-controller.k8s.io"
	mirrorController    = "endpointslicemirroring-controller.k8s.io"

	endpointsManagedBy = "endpoints.kubernetes.io/managed-by"

	endpointSlices = "endpointslices.discovery.k8s.io"
	commitMax      = 100 // changes in one commit; a slice has up to 100 endpoints

	// podsWait delays the NoPods Event, because a Service is usually created before its pods.
	podsWait = 10 * time.Second
)

// Also returns the resources other than Services whose changes [Route] handles.
func Also() []string { return []string{"pods", "endpoints", endpointSlices, "nodes", api.ConfigMaps} }

// Config holds the cluster's settings.
type Config struct {
	Domain         string     // the cluster's DNS domain
	Ranges         api.Ranges // the cluster's own address ranges
	NoLoadBalancer bool       // the built-in load balancer is turned off
}

// New returns the constructor of the decider for the Service named key.
func New(hub *journal.Hub, key api.Key, c Config) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider {
		return &state{hub: hub, key: key, config: c, reported: map[problem]bool{}}
	}
}

// Route maps a change to the Services that it affects. A pod affects those that select it before or after the
// change, and only if its endpoint has changed.
func Route(hub *journal.Hub) func(journal.Changed) []api.Key {
	return func(c journal.Changed) (keys []api.Key) {
		// Two objects store cluster-wide state. The ConfigMap floating.Key has the table of floating addresses, and
		// ingressnet.Service has the ports that are reserved for the ingress.
		if key := cmp.Or(c.New, c.Old).Key; key == floating.Key {
			return balancersAffectedBy(hub, c)
		} else if key == ingressnet.Service {
			return exposedServices(hub)
		} else if key.Resource == api.ConfigMaps {
			return nil
		}
		oldObject, newObject := reconcile.Object(c.Old), reconcile.Object(c.New)
		switch one := cmp.Or(newObject, oldObject).(type) {
		case *corev1.Pod:
			old, _ := oldObject.(*corev1.Pod)
			current, _ := newObject.(*corev1.Pod)
			if old != nil && current != nil && sameEndpoint(old, current) {
				return nil
			}
			keys = servicesSelecting(hub, c.Old, c.New)
		case *corev1.Service: // other Services may gain or lose a contested port
			old, _ := oldObject.(*corev1.Service)
			current, _ := newObject.(*corev1.Service)
			// A term is a key in the hub's index, here for a port or for an address with a port. Contested terms
			// find the Services that can conflict with this one. Held terms are the ports in its status.
			before, after := contestedTerms(old), contestedTerms(current)
			if slices.Equal(before, after) && slices.Equal(heldPortTerms(old), heldPortTerms(current)) {
				return nil
			}
			for _, term := range append(before, after...) {
				for _, record := range hub.Index(term, "services") {
					if record.Key != api.KeyOf(one) && !slices.Contains(keys, record.Key) {
						keys = append(keys, record.Key)
					}
				}
			}
		case *corev1.Endpoints:
			keys = append(keys, journal.Key[*corev1.Service](one.Namespace, one.Name))
		case *discoveryv1.EndpointSlice:
			for _, o := range []api.Object{oldObject, newObject} {
				if o != nil && o.GetLabels()[discoveryv1.LabelServiceName] != "" {
					keys = append(keys, journal.Key[*corev1.Service](one.Namespace, o.GetLabels()[discoveryv1.LabelServiceName]))
				}
			}
		case *corev1.Node:
			old, _ := oldObject.(*corev1.Node)
			current, _ := newObject.(*corev1.Node)
			endpointsAffected := old == nil || current == nil || nodecondition.IsUnreachable(old) != nodecondition.IsUnreachable(current) || old.Labels[corev1.LabelTopologyZone] != current.Labels[corev1.LabelTopologyZone]
			if endpointsAffected {
				keys = servicesSelecting(hub, hub.Index(api.OnNode(one.Name), "pods")...)
			}
			reservationsChanged := reservedText(old) != reservedText(current) || ingressChanged(hub, old, current)
			if !reservationsChanged && slices.Equal(readyNodeAddresses(old), readyNodeAddresses(current)) && runsOtherProxy(old) == runsOtherProxy(current) {
				return keys
			}
			for _, record := range hub.List("services", "") {
				spec := journal.MustDecode[*corev1.Service](record).Spec
				exposed := spec.Type == corev1.ServiceTypeNodePort || len(spec.ExternalIPs) > 0
				affected := spec.Type == corev1.ServiceTypeLoadBalancer || reservationsChanged && exposed
				if affected && !slices.Contains(keys, record.Key) {
					keys = append(keys, record.Key)
				}
			}
		}
		return keys
	}
}

func reservedText(n *corev1.Node) string {
	if n == nil {
		return ""
	}
	return n.Annotations[api.ReservedAnnotation]
}

// servicesSelecting returns the Services that select any of the pods. It skips nil records.
func servicesSelecting(hub *journal.Hub, pods ...*journal.Record) (keys []api.Key) {
	for _, record := range pods {
		pod := journal.MustDecode[*corev1.Pod](record)
		if pod == nil {
			continue
		}
		for _, service := range hub.Snapshot().Selecting(pod.Namespace, pod.Labels) {
			if !slices.Contains(keys, service.Key) && selects(journal.MustDecode[*corev1.Service](service), pod) {
				keys = append(keys, service.Key)
			}
		}
	}
	return keys
}

// selects reports whether a Service's selector matches a pod. An empty selector matches nothing.
func selects(s *corev1.Service, p *corev1.Pod) bool {
	if len(s.Spec.Selector) == 0 || s.Spec.Type == corev1.ServiceTypeExternalName {
		return false
	}
	return kubelabels.ValidatedSetSelector(s.Spec.Selector).Matches(kubelabels.Set(p.Labels))
}

// sameEndpoint reports whether two versions of a pod yield the same endpoints in every Service.
func sameEndpoint(a, b *corev1.Pod) bool {
	samePod := a.UID == b.UID && a.Spec.NodeName == b.Spec.NodeName
	sameIPs := a.Status.PodIP == b.Status.PodIP && slices.Equal(a.Status.PodIPs, b.Status.PodIPs)
	sameLifecycle := a.Status.Phase == b.Status.Phase && (a.DeletionTimestamp == nil) == (b.DeletionTimestamp == nil)
	if !samePod || !sameIPs || !sameLifecycle {
		return false
	}
	return endpointsutil.IsPodReady(a) == endpointsutil.IsPodReady(b) && maps.Equal(a.Labels, b.Labels)
}

// readyNodeAddresses returns a node's load balancer addresses, or none while it is not ready.
func readyNodeAddresses(n *corev1.Node) []string {
	if n == nil || !nodecondition.InService(n) {
		return nil
	}
	return ingressapi.BalancerAddresses(n)
}

// state is the decider of one Service.
type state struct {
	hub         *journal.Hub
	key         api.Key
	config      Config
	reported    map[problem]bool // the problems that already have an Event
	noPodsSince time.Time        // zero while the Service selects a pod
	cache       backendCache
}

// problem is a warning for the Service's owner.
type problem struct {
	reason  string
	message phrase.Text
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) reconcile.Decision {
	svc := journal.MustLookup[*corev1.Service](s.hub, s.key)
	if svc == nil {
		return reconcile.Decision{}
	}
	var changes []command.Change
	var problems []problem
	var again time.Duration
	endpoints := journal.MustGet[*corev1.Endpoints](s.hub, s.key.Namespace, s.key.Name)
	own := ownedSlices(s.hub, s.key.Namespace, svc.UID, sliceController)
	var mirrored []*discoveryv1.EndpointSlice
	if endpoints != nil {
		mirrored = ownedSlices(s.hub, s.key.Namespace, endpoints.UID, mirrorController)
	}
	switch {
	case svc.Spec.Type == corev1.ServiceTypeExternalName:
		changes = append(deleteSlices(own), deleteSlices(mirrored)...)
		if endpoints != nil && endpoints.Labels[endpointsManagedBy] == endpointsController {
			changes = append(changes, command.Change{Op: command.Delete, Key: api.KeyOf(endpoints), UID: endpoints.UID})
		}
		if cycle := s.externalNameLoop(svc); !cycle.Empty() {
			problems = append(problems, problem{catalog.CyclicName, cycle})
		}
	case len(svc.Spec.Selector) == 0:
		changes = deleteSlices(own)
		if endpoints != nil && shouldMirror(endpoints) {
			changes = append(changes, s.mirrorEndpoints(svc, endpoints, mirrored)...)
		} else {
			changes = append(changes, deleteSlices(mirrored)...)
		}
	default:
		backends := s.cache.backends(s.hub.Snapshot(), svc)
		problems = portsMissing(svc, backends)
		again = s.noPodsDelay(backends, now)
		if again == 0 && len(backends) == 0 && !s.hasWorkload(svc) {
			problems = append(problems, problem{catalog.NoPods, phrase.Format("no endpoints: no pod has the labels %s; compare the selector with the labels of the intended pods",
				metav1.FormatLabelSelector(&metav1.LabelSelector{MatchLabels: svc.Spec.Selector}))})
		}
		changes = deleteSlices(mirrored)
		if want := endpointsOf(svc, endpoints, backends); endpoints == nil {
			changes = append(changes, command.Change{Op: command.Create, Key: api.KeyOf(want), Object: want})
		} else if !sameEndpointsObject(endpoints, want) {
			changes = append(changes, command.Replace(endpoints, want))
		}
		changes = append(changes, reconcileSlices(own, groups(svc, backends), s.blankSlices(svc))...)
	}
	if svc.DeletionTimestamp != nil || reconcile.Closing(s.hub, s.key.Namespace) { // existing objects are deleted with the Service or the namespace
		changes = slices.DeleteFunc(changes, func(c command.Change) bool { return c.Op == command.Create })
	}
	changes = changes[:min(len(changes), commitMax)]
	balancerStatus, portProblems, retrySoon := s.exposure(svc)
	if retrySoon {
		// An older load balancer is about to take a free port that this Service also wants.
		again = time.Second
	}
	problems = append(problems, portProblems...)
	if !equality.Semantic.DeepEqual(svc.Status.LoadBalancer, balancerStatus) {
		changes = append(changes, statusChange(svc, balancerStatus))
	}
	return reconcile.Decision{Changes: append(changes, s.warn(svc, problems, now)...), Again: again}
}

// ownedSlices returns the EndpointSlices of owner that the controller managedBy maintains.
func ownedSlices(hub *journal.Hub, namespace string, owner types.UID, managedBy string) (all []*discoveryv1.EndpointSlice) {
	for _, slice := range journal.MustIndex[*discoveryv1.EndpointSlice](hub, api.OwnedBy(owner)) {
		if slice.Namespace == namespace && slice.Labels[discoveryv1.LabelManagedBy] == managedBy {
			all = append(all, slice)
		}
	}
	return all
}

// mirrorEndpoints returns the changes that make the mirrored EndpointSlices match the Endpoints. One slice of the
// API's Service has that Service's name, by which clients get it.
func (s *state) mirrorEndpoints(svc *corev1.Service, e *corev1.Endpoints, mirrored []*discoveryv1.EndpointSlice) []command.Change {
	blank := func() *discoveryv1.EndpointSlice { return mirrorSlice(svc, e) }
	if s.key != api.APIService || journal.MustGet[*discoveryv1.EndpointSlice](s.hub, svc.Namespace, svc.Name) != nil {
		return reconcileSlices(mirrored, mirror(e), blank)
	}
	creations := reconcileSlices(nil, mirror(e), blank)
	first := &creations[0] // there is one even without endpoints
	first.Key.Name = svc.Name
	first.Object.SetName(svc.Name)
	first.Object.SetGenerateName("")
	return append(creations, deleteSlices(mirrored)...)
}

// pods returns the selected pods, except those that are terminal or whose Node was deleted.
func (s *state) pods(svc *corev1.Service) (pods []*corev1.Pod) {
	hub := s.hub.Snapshot()
	for _, record := range hub.Labelled(svc.Namespace, svc.Spec.Selector) {
		p := journal.MustDecode[*corev1.Pod](record)
		if p = effectivePod(p, readNodeFacts(hub, p.Spec.NodeName)); p != nil && selects(svc, p) {
			pods = append(pods, p)
		}
	}
	return pods
}

// noPodsDelay returns the time until a lack of pods is reported.
func (s *state) noPodsDelay(backends []*backend, now time.Time) time.Duration {
	switch {
	case len(backends) > 0:
		s.noPodsSince = time.Time{}
		return 0
	case s.noPodsSince.IsZero():
		s.noPodsSince = now
	}
	return max(0, podsWait-now.Sub(s.noPodsSince))
}

// hasWorkload reports whether the selector matches a pod template or a pod, or the Service can sleep. A lack of
// pods then means that the workload is scaled to zero or has finished.
func (s *state) hasWorkload(svc *corev1.Service) bool {
	hub := s.hub.Snapshot()
	all := slices.Concat(hub.Labelled(svc.Namespace, svc.Spec.Selector), hub.List("replicasets.apps", svc.Namespace), hub.List("replicationcontrollers", svc.Namespace))
	return sleep.MarkerOf(svc).Phase != "" || slices.ContainsFunc(all, func(record *journal.Record) bool {
		var pod corev1.Pod
		switch o := reconcile.Object(record).(type) {
		case *appsv1.ReplicaSet:
			pod.Labels = o.Spec.Template.Labels
		case *corev1.ReplicationController:
			if o.Spec.Template != nil {
				pod.Labels = o.Spec.Template.Labels
			}
		default:
			pod.Labels = o.GetLabels()
		}
		return selects(svc, &pod)
	})
}

// portsMissing returns a problem for each named target port that no pod has.
func portsMissing(svc *corev1.Service, backends []*backend) (all []problem) {
	for i := range svc.Spec.Ports {
		port := &svc.Spec.Ports[i]
		if port.TargetPort.Type != intstr.String || len(backends) == 0 {
			continue
		}
		if !slices.ContainsFunc(backends, func(b *backend) bool { return b.ports[i] != noPort }) {
			all = append(all, problem{catalog.TargetPortMissing, phrase.Format("port %d has no endpoints: no container of its pods has a port named %q; add that port name, or set targetPort to a number",
				port.Port, port.TargetPort.StrVal)})
		}
	}
	return all
}

// externalNameLoop describes a loop of ExternalName Services. The text is empty if there is none.
func (s *state) externalNameLoop(svc *corev1.Service) phrase.Text {
	chain := []api.Key{api.KeyOf(svc)}
	for at := svc; ; {
		labels := strings.SplitN(strings.TrimSuffix(at.Spec.ExternalName, "."), ".", 4) // NAME.NAMESPACE.svc.DOMAIN
		if len(labels) < 4 || labels[2] != "svc" || labels[3] != s.config.Domain {
			return phrase.Text{}
		}
		next := journal.MustGet[*corev1.Service](s.hub, labels[1], labels[0])
		if next == nil || next.Spec.Type != corev1.ServiceTypeExternalName {
			return phrase.Text{}
		}
		key := api.KeyOf(next)
		if i := slices.Index(chain, key); i >= 0 {
			return phrase.Format("the name does not resolve: %s form a loop; change the externalName of one of them", phrase.Join(append(chain[i:], key), " → "))
		}
		chain = append(chain, key)
		at = next
	}
}

// warn returns an Event for each new problem.
func (s *state) warn(svc *corev1.Service, all []problem, now time.Time) (changes []command.Change) {
	current := map[problem]bool{}
	for _, w := range all {
		reported := s.reported[w] || current[w]
		current[w] = true
		if reported {
			continue
		}
		source := endpointer
		if slices.Contains([]string{catalog.PortTaken, catalog.AddressReserved, catalog.AddressPoolExhausted, catalog.AddressTaken, catalog.AddressNotInPool}, w.reason) {
			source = balancer
		}
		e := command.Event(svc, reconcile.Lookup(s.hub), source, "", corev1.EventTypeWarning, w.reason, w.message.In(svc.Namespace), now)
		// Write only new Events, so that a new leader repeats none. Two conflicts can yield the same Event
		// if its message omits the name of the other Service.
		if e.Op == command.Create && !slices.ContainsFunc(changes, func(c command.Change) bool { return c.Key == e.Key }) {
			changes = append(changes, e)
		}
	}
	s.reported = current
	return changes
}

func deleteSlices(all []*discoveryv1.EndpointSlice) (changes []command.Change) {
	for _, slice := range all {
		changes = append(changes, command.Change{Op: command.Delete, Key: api.KeyOf(slice), UID: slice.UID})
	}
	return changes
}
