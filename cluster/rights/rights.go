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

// Objects is the replica that the judge sees; [journal.State] and [journal.Hub]
// are.
type Objects interface {
	Get(api.Key) (*journal.Record, bool)
	Index(term, resource string) []*journal.Record
	Seq() uint64
}

const (
	nodes  = "nodes"
	pods   = "pods"
	events = "events"
)

// maxProviderID is the limit of a join request too.
const maxProviderID = 2048

// Shared are the resources whose objects every machine may read.
var Shared = []string{nodes, "namespaces", "services", "endpoints", "endpointslices.discovery.k8s.io"}

// ErrNotReady says that this replica is empty, so that nobody can be judged by
// it yet.
var ErrNotReady = errors.New("this server has not loaded the cluster state yet")

// ErrRemoved says that a machine is no member any more, or of another name.
var ErrRemoved = errors.New("the node is not a member of the cluster")

// Known says whether a machine's certificate is worth anything: whether a Node
// of its name has its id. It is to be asked for every request. Raft's own stream
// is the exception: its peers are those of raft's configuration, since replicas
// come up to date by that stream alone.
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

// nodeOf is the Node of a machine. It may be deleted while the machine is judged.
func nodeOf(o Objects, who pki.Identity) (*corev1.Node, error) {
	node, err := get[*corev1.Node](o, api.Key{Resource: nodes, Name: who.Node})
	if err == nil && node == nil {
		err = fmt.Errorf("%w: node %q was deleted: join the host again with a new token", ErrRemoved, who.Node)
	}
	return node, err
}

// get reads an object of a kind; nil if there is none.
func get[T api.Object](o Objects, key api.Key) (none T, err error) {
	r, ok := o.Get(key)
	if !ok {
		return none, nil
	}
	return decode[T](r)
}

func decode[T api.Object](r *journal.Record) (none T, err error) {
	object, err := r.Object()
	if err != nil {
		return none, fmt.Errorf("read %s: %w", r.Key, err)
	}
	t, ok := object.(T)
	if !ok {
		return none, fmt.Errorf("read %s: it is a %T", r.Key, object)
	}
	return t, nil
}

// Write says whether who may have c written: nil; or Forbidden; or, as the
// registry would say, that the object is gone (NotFound) or is another by now
// (Conflict); or what stands in the way of judging. What it allows of pods and
// nodes is still allowed when the registry carries c out, for c must name the
// UID or version that was judged.
// annotations are those of features that a node can set on its own Node.
func Write(o Objects, who pki.Identity, c command.Change, annotations ...string) error {
	return judge(o, who, c.Key, "write", func() error { return machineWrites(o, who, c, annotations) })
}

// Read says whether who may read the object of that key.
func Read(o Objects, who pki.Identity, key api.Key) error {
	return judge(o, who, key, "read", func() error { return machineReads(o, who, key) })
}

func judge(o Objects, who pki.Identity, key api.Key, verb string, machine func() error) error {
	why := error(nil)
	switch {
	case !who.IsMachine():
		why = userMay(who.User, who.Groups)
	default:
		if why = Known(o, who); why != nil || who.Server {
			break
		}
		why = machine()
	}
	if why == nil {
		return nil
	}
	if errors.Is(why, ErrNotReady) {
		return apierrors.NewServiceUnavailable(why.Error())
	}
	if apierrors.ReasonForError(why) != metav1.StatusReasonUnknown {
		return why
	}
	return apierrors.NewForbidden(schema.ParseGroupResource(key.Resource), key.Name, fmt.Errorf("%s may not %s %s: %w", who, verb, key, why))
}

// Masters says why who is not one who may do everything: who may make tokens
// and credentials.
func Masters(who pki.Identity) error {
	if who.IsMachine() {
		return fmt.Errorf("%s may not do that: only users can", who)
	}
	if err := userMay(who.User, who.Groups); err != nil {
		return fmt.Errorf("%s may not do that: %w", who, err)
	}
	return nil
}

func userMay(name string, groups []string) error {
	switch {
	case slices.Contains(groups, pki.MastersGroup):
		return nil
	case name == "":
		return fmt.Errorf("a client certificate is required: create one with \"troupe credential create\"")
	}
	return fmt.Errorf("it requires the group %s, regardless of RBAC roles", pki.MastersGroup)
}

// machineWrites is NodeRestriction for the changes of the node tree; all else
// is refused.
func machineWrites(o Objects, who pki.Identity, c command.Change, annotations []string) error {
	switch {
	case c.Key.Resource == nodes && c.Key.Name != who.Node:
		return errors.New("the object belongs to another node")
	case c.Key.Resource == nodes && c.Op == command.Status:
		return nodeStatus(o, who, c)
	case c.Key.Resource == nodes && c.Op == command.Update:
		return nodeLabels(o, who, c, annotations)
	case c.Key.Resource == pods && c.Op == command.Status:
		return podStatus(o, who, c)
	case c.Key.Resource == pods && c.Op == command.Delete:
		return podDelete(o, who, c)
	case c.Key.Resource == events && (c.Op == command.Create || c.Op == command.Update):
		return event(o, who, c)
	}
	return errors.New("a node can write only its own Node, the status of its own pods, and events")
}

// is takes the object of a change, which a machine may have made up as it likes.
func is[T api.Object](c command.Change) (object T, err error) {
	object, ok := c.Object.(T)
	switch {
	case !ok || any(object) == any(*new(T)):
		return object, fmt.Errorf("the object is a %T", c.Object)
	case api.KeyOf(object) != c.Key:
		return object, fmt.Errorf("the object is %s", api.KeyOf(object))
	}
	return object, nil
}

func nodeStatus(o Objects, who pki.Identity, c command.Change) error {
	if _, err := is[*corev1.Node](c); err != nil {
		return err
	}
	node, err := nodeOf(o, who)
	if err != nil {
		return err
	}
	return named(c, node)
}

// named says whether a change is bound to the object that is judged.
func named(c command.Change, o api.Object) error {
	switch {
	case c.UID == "":
		return errors.New("the change has no UID")
	case c.UID != o.GetUID():
		return apierrors.NewConflict(schema.ParseGroupResource(c.Key.Resource), c.Key.Name, errors.New("the object has been replaced"))
	}
	return nil
}

// nodeLabels lets a machine change its labels, and not those that would bring
// it pods which it is not meant to have.
func nodeLabels(o Objects, who pki.Identity, c command.Change, annotations []string) error {
	want, err := is[*corev1.Node](c)
	if err != nil {
		return err
	}
	node, err := nodeOf(o, who)
	if err != nil {
		return err
	}
	if err := named(c, node); err != nil {
		return err
	}
	if c.Version == 0 {
		return errors.New("the change has no resourceVersion")
	}
	if c.Version != api.VersionOf(node) {
		return apierrors.NewConflict(corev1.Resource(nodes), c.Key.Name, errors.New("it has been modified; apply the change to the latest version"))
	}
	if label := MayLabel(node.Labels, want.Labels); label != nil {
		return label
	}
	rest := want.DeepCopy()
	rest.Labels = node.Labels
	rest.ResourceVersion = node.ResourceVersion
	if node.Spec.ProviderID == "" && len(want.Spec.ProviderID) <= maxProviderID { // it can be set once
		rest.Spec.ProviderID = ""
	}
	if was, ok := node.Annotations[api.AddressAnnotation]; ok && api.AddressOf(want) != "" {
		rest.Annotations[api.AddressAnnotation] = was // whoever answers there has to prove that it is this machine
	}
	for _, name := range append([]string{api.AddressClaimAnnotation, api.ReservedAnnotation, cloudapi.AnnotationAlphaProvidedIPAddr}, annotations...) {
		if was, ok := node.Annotations[name]; ok {
			metav1.SetMetaDataAnnotation(&rest.ObjectMeta, name, was)
		} else {
			delete(rest.Annotations, name)
		}
	}
	if !equality.Semantic.DeepEqual(rest, node) {
		return errors.New("a node can change only its labels, address and status annotations, not its taints, other annotations or spec")
	}
	return nil
}

// MayLabel says whether a machine may change its Node's labels so. Those of
// Kubernetes are reserved but for the kubelet's own, as NodeRestriction has it:
// https://kubernetes.io/docs/reference/access-authn-authz/admission-controllers/#noderestriction
func MayLabel(was, is map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(labels.Merge(was, is))) {
		before, had := was[key]
		after, has := is[key]
		if had == has && before == after {
			continue
		}
		prefix, _, found := strings.Cut(key, "/")
		reserved := found && (under(prefix, "kubernetes.io") || under(prefix, "k8s.io"))
		if found && under(prefix, corev1.LabelNamespaceNodeRestriction) || reserved && !kubelet.IsKubeletLabel(key) {
			return fmt.Errorf("a node cannot set the label %s", key)
		}
	}
	return nil
}

func under(name, domain string) bool { return name == domain || strings.HasSuffix(name, "."+domain) }

// ownPod is the pod of a change, if it is bound to the machine.
func ownPod(o Objects, who pki.Identity, c command.Change) (*corev1.Pod, error) {
	pod, err := get[*corev1.Pod](o, c.Key)
	if err != nil {
		return nil, err
	}
	if pod == nil {
		return nil, apierrors.NewNotFound(corev1.Resource(pods), c.Key.Name)
	}
	if err := named(c, pod); err != nil {
		return nil, err
	}
	if pod.Spec.NodeName != who.Node {
		return nil, errors.New("the pod is not bound to this node")
	}
	return pod, nil
}

func podStatus(o Objects, who pki.Identity, c command.Change) error {
	want, err := is[*corev1.Pod](c)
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
	return podAddresses(o, who, pod, want.Status)
}

// podAddresses checks the pod IPs that a node reports, because Services on all nodes forward to them.
// CNI plugins can allocate addresses outside the node's pod CIDRs.
func podAddresses(o Objects, who pki.Identity, pod *corev1.Pod, is corev1.PodStatus) error {
	node, err := nodeOf(o, who)
	if err != nil {
		return err
	}
	all := []string{is.PodIP}
	for _, ip := range is.PodIPs {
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
	network, err := get[*troupev1.ClusterNetwork](o, api.Key{Resource: troupev1.ClusterNetworks, Name: troupev1.ClusterNetworkName})
	return err == nil && network != nil && network.Spec.CNI
}

// podDelete is the last word on a pod that was told to end.
func podDelete(o Objects, who pki.Identity, c command.Change) error {
	pod, err := ownPod(o, who, c)
	if err == nil && pod.DeletionTimestamp == nil {
		err = errors.New("the pod is not being deleted")
	}
	return err
}

// event lets a machine say what happened on it: to itself, or to a pod that is
// or was its own, which cannot be known of one that is gone.
func event(o Objects, who pki.Identity, c command.Change) error {
	e, err := is[*corev1.Event](c)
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
	case about.Kind == "Pod" && about.Namespace == e.Namespace:
		pod, err := get[*corev1.Pod](o, api.Key{Resource: pods, Namespace: about.Namespace, Name: about.Name})
		if err != nil {
			return err
		}
		if pod != nil && pod.UID == about.UID && pod.Spec.NodeName != who.Node {
			return errors.New("the event is about a pod on another node")
		}
	default:
		return errors.New("the event is about neither the node nor a pod")
	}
	was, err := get[*corev1.Event](o, c.Key)
	if err != nil {
		return err
	}
	if c.Op == command.Update && was != nil && was.Source.Host != who.Node {
		return errors.New("the existing event has another source")
	}
	return nil
}

// machineReads is what the node tree needs.
func machineReads(o Objects, who pki.Identity, key api.Key) error {
	switch {
	case slices.Contains(Shared, key.Resource):
		return nil
	case key.Resource == pods:
		pod, err := get[*corev1.Pod](o, key)
		if err == nil && (pod == nil || pod.Spec.NodeName != who.Node) {
			err = errors.New("no pod of that name is bound to this node")
		}
		return err
	case key.Resource == api.Secrets || key.Resource == api.ConfigMaps:
		for _, r := range o.Index(api.OnNode(who.Node), pods) {
			pod, err := decode[*corev1.Pod](r)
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

// UserInfo is who as Kubernetes' machinery knows it; apiserver.Identify gives it.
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
