// Package rights authorizes the reads and writes of nodes, from the objects that it is given.
//
// A server has all permissions, because it holds the CA's key. A worker node has those of
// Kubernetes' node authorizer and the NodeRestriction admission plugin, less those that Troupe's
// nodes do not use. Here a user in the group system:masters has all permissions and any other
// user has none: RBAC applies in the API server (apiserver/rights).
package rights

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/authentication/user"
	cloudapi "k8s.io/cloud-provider/api"
	kubelet "k8s.io/kubelet/pkg/apis"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/podrefs"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// Objects is the cluster state that authorization reads. [journal.State] and [journal.Hub] implement it.
type Objects interface {
	Get(api.Key) (*journal.Record, bool)
	Index(term, resource string) []*journal.Record // the objects with an index term, such as [api.OnNode]
	Seq() uint64                                   // the sequence number of the last change; 0 for an empty state
}

const (
	nodes  = "nodes"
	pods   = "pods"
	events = "events"

	serviceAccounts = "serviceaccounts"
)

// maxProviderID limits the length of a Node's spec.providerID. A join request has the same limit.
const maxProviderID = 2048

// Shared are the resources that every node may read.
var Shared = []string{nodes, "namespaces", "services", "endpoints", "endpointslices.discovery.k8s.io"}

// ErrNotReady reports that the replica is still empty, so it cannot authorize any node.
var ErrNotReady = errors.New("this server has not loaded the cluster state yet")

// ErrRemoved reports that a certificate's Node was deleted or belongs to another host.
var ErrRemoved = errors.New("the node is not a member of the cluster")

// Known returns an error unless the Node that a certificate names has the certificate's machine ID. Call it
// for every request. Raft connections are the exception: they follow the Raft configuration, because a replica
// needs them to catch up.
func Known(o Objects, who pki.Identity) error {
	if o.Seq() == 0 {
		return ErrNotReady
	}
	node, err := nodeOf(o, who)
	switch {
	case err != nil:
		return err
	case who.Machine == "" || node.Annotations[pki.MachineAnnotation] != who.Machine:
		return fmt.Errorf("%w: node %q belongs to another host (ID %s; the certificate has %s)", ErrRemoved, who.Node, node.Annotations[pki.MachineAnnotation], who.Machine)
	}
	return nil
}

// nodeOf returns the caller's Node, which can be deleted at any time during authorization.
func nodeOf(o Objects, who pki.Identity) (*corev1.Node, error) {
	node, err := journal.Get[*corev1.Node](o, "", who.Node)
	if err == nil && node == nil {
		err = fmt.Errorf("%w: node %q was deleted: join the host again with a new token", ErrRemoved, who.Node)
	}
	return node, err
}

// Write authorizes a change. It returns nil, Forbidden, the error that prevented a decision, or, like the
// registry (the actor that orders all writes), NotFound or Conflict for an object that was deleted or replaced.
//
// A decision on a Pod or Node still holds when the registry applies c, because c must carry the UID or version
// that was checked. annotations are additional annotations that a node may set on its own Node.
func Write(o Objects, who pki.Identity, c command.Change, annotations ...string) error {
	return authorize(o, who, c.Key, "write", func() error { return authorizeNodeWrite(o, who, c, annotations) })
}

// Read authorizes reading the object with that key.
func Read(o Objects, who pki.Identity, key api.Key) error {
	return authorize(o, who, key, "read", func() error { return authorizeNodeRead(o, who, key) })
}

// authorize allows system:masters and servers that are still members. For a worker node it also calls checkWorker.
// It converts a denial to an API error.
func authorize(o Objects, who pki.Identity, key api.Key, verb string, checkWorker func() error) error {
	var denial error
	if who.IsMachine() {
		denial = Known(o, who)
		if denial == nil && !who.Server {
			denial = checkWorker()
		}
	} else {
		denial = requireMasters(who.User, who.Groups)
	}
	if denial == nil {
		return nil
	}
	if errors.Is(denial, ErrNotReady) {
		return apierrors.NewServiceUnavailable(denial.Error())
	}
	if apierrors.ReasonForError(denial) != metav1.StatusReasonUnknown {
		return denial // already an API error
	}
	return apierrors.NewForbidden(schema.ParseGroupResource(key.Resource), key.Name, fmt.Errorf("%s may not %s %s: %w", who, verb, key, denial))
}

// Masters returns an error unless who is a user in system:masters, as creating tokens and credentials
// requires.
func Masters(who pki.Identity) error {
	if who.IsMachine() {
		return fmt.Errorf("%s may not do that: only users can", who)
	}
	if err := requireMasters(who.User, who.Groups); err != nil {
		return fmt.Errorf("%s may not do that: %w", who, err)
	}
	return nil
}

func requireMasters(name string, groups []string) error {
	switch {
	case slices.Contains(groups, pki.MastersGroup):
		return nil
	case name == "":
		return fmt.Errorf("a client certificate is required: create one with \"troupe credential create\"")
	}
	return fmt.Errorf("it requires the group %s, regardless of RBAC roles", pki.MastersGroup)
}

// authorizeNodeWrite applies NodeRestriction's rules to the changes that the node tree makes, and denies all
// others.
func authorizeNodeWrite(o Objects, who pki.Identity, c command.Change, annotations []string) error {
	switch {
	case c.Key.Resource == nodes && c.Key.Name != who.Node:
		return errors.New("the object belongs to another node")
	case c.Key.Resource == nodes && c.Op == command.Status:
		return checkNodeStatus(o, who, c)
	case c.Key.Resource == nodes && c.Op == command.Update:
		return checkNodeUpdate(o, who, c, annotations)
	case c.Key.Resource == pods && c.Op == command.Status:
		return checkPodStatus(o, who, c)
	case c.Key.Resource == pods && c.Op == command.Delete:
		return checkPodDelete(o, who, c)
	case c.Key.Resource == events && (c.Op == command.Create || c.Op == command.Update):
		return checkEvent(o, who, c)
	}
	return errors.New("a node can write only its own Node, the status of its own pods, and events")
}

// objectOf returns the untrusted object in c after checking its type and key.
func objectOf[T api.Object](c command.Change) (object T, err error) {
	object, ok := c.Object.(T)
	var nilPointer T
	switch {
	case !ok || any(object) == any(nilPointer):
		return object, fmt.Errorf("the object is a %T", c.Object)
	case api.KeyOf(object) != c.Key:
		return object, fmt.Errorf("the object is %s", api.KeyOf(object))
	}
	return object, nil
}

func checkNodeStatus(o Objects, who pki.Identity, c command.Change) error {
	if _, err := objectOf[*corev1.Node](c); err != nil {
		return err
	}
	node, err := nodeOf(o, who)
	if err != nil {
		return err
	}
	return checkUID(c, node)
}

// checkUID returns an error unless c is conditional on o's UID.
func checkUID(c command.Change, o api.Object) error {
	switch {
	case c.UID == "":
		return errors.New("the change has no UID")
	case c.UID != o.GetUID():
		return apierrors.NewConflict(schema.ParseGroupResource(c.Key.Resource), c.Key.Name, errors.New("the object has been replaced"))
	}
	return nil
}

// checkNodeUpdate lets a node change its labels, except those that could attract pods that it must not run. It
// also allows a few annotations and the first provider ID.
func checkNodeUpdate(o Objects, who pki.Identity, c command.Change, annotations []string) error {
	want, err := objectOf[*corev1.Node](c)
	if err != nil {
		return err
	}
	node, err := nodeOf(o, who)
	if err != nil {
		return err
	}
	if err := checkUID(c, node); err != nil {
		return err
	}
	if c.Version == 0 {
		return errors.New("the change has no resourceVersion")
	}
	if c.Version != api.VersionOf(node) {
		return apierrors.NewConflict(corev1.Resource(nodes), c.Key.Name, errors.New("it has been modified; apply the change to the latest version"))
	}
	if err := MayLabel(node.Labels, want.Labels); err != nil {
		return err
	}
	// Undo every permitted change in a copy. Any difference that remains is forbidden.
	reverted := want.DeepCopy()
	reverted.Labels = node.Labels
	reverted.ResourceVersion = node.ResourceVersion
	if node.Spec.ProviderID == "" && len(want.Spec.ProviderID) <= maxProviderID { // it can be set once
		reverted.Spec.ProviderID = ""
	}
	if was, ok := node.Annotations[api.AddressAnnotation]; ok && api.AddressOf(want) != "" {
		reverted.Annotations[api.AddressAnnotation] = was // safe, because clients verify the node's certificate at that address
	}
	for _, name := range append([]string{api.AddressClaimAnnotation, api.ReservedAnnotation, cloudapi.AnnotationAlphaProvidedIPAddr}, annotations...) {
		if was, ok := node.Annotations[name]; ok {
			metav1.SetMetaDataAnnotation(&reverted.ObjectMeta, name, was)
		} else {
			delete(reverted.Annotations, name)
		}
	}
	if !equality.Semantic.DeepEqual(reverted, node) {
		return errors.New("a node can change only its labels, address and status annotations, not its taints, other annotations or spec")
	}
	return nil
}

// MayLabel returns an error unless a node may make this change to its own labels. As in NodeRestriction,
// Kubernetes' labels are reserved, except for the kubelet's:
// https://kubernetes.io/docs/reference/access-authn-authz/admission-controllers/#noderestriction
func MayLabel(oldLabels, newLabels map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(labels.Merge(oldLabels, newLabels))) {
		before, had := oldLabels[key]
		after, has := newLabels[key]
		if had == has && before == after {
			continue
		}
		prefix, _, found := strings.Cut(key, "/")
		reserved := found && (inDomain(prefix, "kubernetes.io") || inDomain(prefix, "k8s.io"))
		restricted := found && inDomain(prefix, corev1.LabelNamespaceNodeRestriction)
		if restricted || reserved && !kubelet.IsKubeletLabel(key) {
			return fmt.Errorf("a node cannot set the label %s", key)
		}
	}
	return nil
}

func inDomain(name, domain string) bool { return name == domain || strings.HasSuffix(name, "."+domain) }

// ownPod returns the pod that c changes, or an error unless it is bound to the caller's node.
func ownPod(o Objects, who pki.Identity, c command.Change) (*corev1.Pod, error) {
	pod, err := journal.Lookup[*corev1.Pod](o, c.Key)
	if err != nil {
		return nil, err
	}
	if pod == nil {
		return nil, apierrors.NewNotFound(corev1.Resource(pods), c.Key.Name)
	}
	if err := checkUID(c, pod); err != nil {
		return nil, err
	}
	if pod.Spec.NodeName != who.Node {
		return nil, errors.New("the pod is not bound to this node")
	}
	return pod, nil
}

func checkPodStatus(o Objects, who pki.Identity, c command.Change) error {
	want, err := objectOf[*corev1.Pod](c)
	if err != nil {
		return err
	}
	pod, err := ownPod(o, who, c)
	if err != nil {
		return err
	}
	if !equality.Semantic.DeepEqual(want.Status.ResourceClaimStatuses, pod.Status.ResourceClaimStatuses) ||
		!equality.Semantic.DeepEqual(want.Status.ExtendedResourceClaimStatus, pod.Status.ExtendedResourceClaimStatus) {
		return errors.New("a node cannot change resource claims")
	}
	return checkPodIPs(o, who, pod, want.Status)
}

// checkPodIPs checks the pod IPs that a node reports, because Services on all nodes forward to them.
// CNI plugins can allocate addresses outside the node's pod CIDRs.
func checkPodIPs(o Objects, who pki.Identity, pod *corev1.Pod, status corev1.PodStatus) error {
	node, err := nodeOf(o, who)
	if err != nil {
		return err
	}
	all := []string{status.PodIP}
	for _, ip := range status.PodIPs {
		all = append(all, ip.IP)
	}
	for _, text := range all {
		if text == "" {
			continue
		}
		a, err := netip.ParseAddr(text)
		if err != nil || !a.IsGlobalUnicast() {
			return errors.New("the pod IP is invalid")
		}
		if !pod.Spec.HostNetwork && !clusternet.FamilyOf(a).PodCIDR(node).Contains(a) && !usesCNI(o) {
			return fmt.Errorf("the address %s is outside the node's pod CIDR, %s", a, cmp.Or(strings.Join(node.Spec.PodCIDRs, " and "), node.Spec.PodCIDR))
		}
	}
	return nil
}

func usesCNI(o Objects) bool {
	network, err := journal.Get[*troupev1.ClusterNetwork](o, "", troupev1.ClusterNetworkName)
	return err == nil && network != nil && network.Spec.CNI
}

// checkPodDelete lets a node complete the deletion of its own terminating pod.
func checkPodDelete(o Objects, who pki.Identity, c command.Change) error {
	pod, err := ownPod(o, who, c)
	if err == nil && pod.DeletionTimestamp == nil {
		err = errors.New("the pod is not being deleted")
	}
	return err
}

// checkEvent lets a node write Events about itself and its own pods. It also allows Events about deleted pods,
// whose node is no longer known.
func checkEvent(o Objects, who pki.Identity, c command.Change) error {
	e, err := objectOf[*corev1.Event](c)
	if err != nil {
		return err
	}
	about := e.InvolvedObject
	switch {
	case e.Source.Host != who.Node || e.ReportingInstance != who.Node:
		return errors.New("the event does not name the node as its source")
	case len(e.OwnerReferences) > 0 || len(e.Finalizers) > 0 || e.DeletionTimestamp != nil || c.Key.Name == "":
		return errors.New("a node's event must have a name, and neither owners nor finalizers")
	case about.Kind == "Node" && about.Name == who.Node && e.Namespace == corev1.NamespaceDefault:
		// Allowed: the event is about the node itself.
	case about.Kind == "Pod" && about.Namespace == e.Namespace:
		pod, err := journal.Get[*corev1.Pod](o, about.Namespace, about.Name)
		if err != nil {
			return err
		}
		if pod != nil && pod.UID == about.UID && pod.Spec.NodeName != who.Node {
			return errors.New("the event is about a pod on another node")
		}
	default:
		return errors.New("the event is about neither the node nor a pod")
	}
	was, err := journal.Lookup[*corev1.Event](o, c.Key)
	if err != nil {
		return err
	}
	if c.Op == command.Update && was != nil && was.Source.Host != who.Node {
		return errors.New("the existing event has another source")
	}
	return nil
}

// authorizeNodeRead allows only the reads that the node tree needs.
func authorizeNodeRead(o Objects, who pki.Identity, key api.Key) error {
	switch {
	case slices.Contains(Shared, key.Resource):
		return nil
	case key.Resource == pods:
		pod, err := journal.Lookup[*corev1.Pod](o, key)
		if err == nil && (pod == nil || pod.Spec.NodeName != who.Node) {
			err = errors.New("no pod of that name is bound to this node")
		}
		return err
	case key.Resource == api.Secrets || key.Resource == api.ConfigMaps:
		for _, r := range o.Index(api.OnNode(who.Node), pods) {
			pod, err := journal.Decode[*corev1.Pod](r)
			if err != nil {
				return err
			}
			if slices.Contains(podrefs.SourcesOf(pod), key) {
				return nil
			}
		}
		return errors.New("no pod on this node refers to the object")
	}
	return errors.New("a node can read only Nodes, Services, its own pods and the objects that they refer to")
}

// UserInfo converts an identity to a Kubernetes user, for apiserver.Identify.
func UserInfo(who pki.Identity) user.Info {
	if who.IsMachine() {
		return &user.DefaultInfo{
			Name: pki.NodeUserPrefix + who.Node, UID: who.Machine, Groups: []string{pki.NodesGroup, user.AllAuthenticated},
		}
	}
	if who.User == "" {
		return &user.DefaultInfo{Name: user.Anonymous, Groups: []string{user.AllUnauthenticated}}
	}
	return &user.DefaultInfo{Name: who.User, Groups: append(slices.Clone(who.Groups), user.AllAuthenticated)}
}
