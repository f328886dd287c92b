package rights_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/rights"
)

// Package rights authorizes nodes, like Kubernetes' Node authorizer and NodeRestriction admission plugin. A node's
// identity has a name and a machine ID, which must match its Node's annotation. Most requests here come from the
// worker n1.
//
// A command.Change is one write. Status updates only the status, and Purge deletes despite finalizers. Its UID and
// Version are preconditions. The extra arguments of rights.Write are annotations that a node may set on its Node.

const (
	id1 = "00000000-0000-8000-8000-000000000001"
	id2 = "00000000-0000-8000-8000-000000000002"
)

var (
	n1     = pki.Identity{Node: "n1", Machine: id1}
	server = pki.Identity{Node: "n2", Machine: id2, Server: true}
	admin  = pki.Identity{User: "ada", Groups: []string{pki.MastersGroup}}
	reader = pki.Identity{User: "bob", Groups: []string{"readers"}}
)

// state is a replica that holds objects, which get their name as UID.
func state(t *testing.T, objects ...api.Object) *journal.State {
	t.Helper()
	s := journal.NewState(api.Decode)
	for _, o := range objects {
		o.SetUID(types.UID(o.GetName()))
		value, err := api.Encode(o)
		if err != nil {
			t.Fatal(err)
		}
		if s, err = s.Apply(1, journal.Entry{
			Epoch: journal.Epoch{Incarnation: s.Incarnation(), Term: 1}, Base: s.Seq(),
			Changes: []journal.Change{{Key: api.KeyOf(o), Value: value, Index: api.Indexes(o)}},
		}); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func node(name, id string) *corev1.Node {
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{pki.MachineAnnotation: id, api.AddressAnnotation: "10.0.0.9:7420"}, Labels: map[string]string{"zone": "a"}},
		Spec:       corev1.NodeSpec{PodCIDR: "10.244.0.0/24", Taints: []corev1.Taint{{Key: "dedicated", Effect: corev1.TaintEffectNoSchedule}}},
	}
}

func pod(name, node string, edit ...func(*corev1.Pod)) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Spec: corev1.PodSpec{NodeName: node}}
	for _, e := range edit {
		e(p)
	}
	return p
}

func terminating(p *corev1.Pod) {
	p.DeletionTimestamp = &metav1.Time{}
	p.DeletionGracePeriodSeconds = new(int64)
}

func withPodIP(address string) func(*corev1.Pod) {
	return func(p *corev1.Pod) { p.Status.PodIP, p.Status.PodIPs = address, []corev1.PodIP{{IP: address}} }
}

// mounts makes a pod reference the Secrets NAME and pull-NAME, and the ConfigMap env-NAME.
func mounts(secret string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: secret}}}}
		p.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "pull-" + secret}}
		p.Spec.Containers = []corev1.Container{{Name: "c", EnvFrom: []corev1.EnvFromSource{{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "env-" + secret}}}}}}
	}
}

func event(name, host string, about corev1.ObjectReference, edit ...func(*corev1.Event)) *corev1.Event {
	e := &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, InvolvedObject: about,
		Source: corev1.EventSource{Component: "troupe", Host: host}, ReportingInstance: host,
	}
	for _, f := range edit {
		f(e)
	}
	return e
}

var (
	ofNode  = corev1.ObjectReference{Kind: "Node", Name: "n1"}
	ofMine  = corev1.ObjectReference{Kind: "Pod", Namespace: "default", Name: "mine", UID: "mine"}
	ofOther = corev1.ObjectReference{Kind: "Pod", Namespace: "default", Name: "other", UID: "other"}
)

// cluster returns a state in which the pods and Events named mine belong to n1, and those named other to n2.
func cluster(t *testing.T) *journal.State {
	return state(t,
		node("n1", id1), node("n2", id2), node("n3", ""),
		pod("mine", "n1", mounts("a")), pod("other", "n2", mounts("b")), pod("pending", ""),
		pod("mine-ending", "n1", terminating), pod("other-ending", "n2", terminating),
		event("mine", "n1", ofMine), event("other", "n2", ofOther),
		&corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "a"}},
	)
}

func change(op command.Op, o api.Object) command.Change {
	return command.Change{Op: op, Key: api.KeyOf(o), Object: o, UID: types.UID(o.GetName())}
}

// nodeUpdate returns an update that applies edit to the stored Node.
func nodeUpdate(t *testing.T, s *journal.State, name string, edit func(*corev1.Node)) command.Change {
	t.Helper()
	r, ok := s.Get(api.Key{Resource: "nodes", Name: name})
	if !ok {
		t.Fatalf("no node %s", name)
	}
	o, err := r.Object()
	if err != nil {
		t.Fatal(err)
	}
	n := o.(*corev1.Node).DeepCopy()
	edit(n)
	c := change(command.Update, n)
	c.Version = r.Seq
	return c
}

func label(key string) func(*corev1.Node) {
	return func(n *corev1.Node) { n.Labels[key] = "x" }
}

func TestAllowedNodeWrites(t *testing.T) {
	s := cluster(t)
	for name, c := range map[string]command.Change{
		"its node's status":              change(command.Status, node("n1", "")),
		"a label of its own":             nodeUpdate(t, s, "n1", label("disk")),
		"a label of the kubelet":         nodeUpdate(t, s, "n1", label(corev1.LabelHostname)),
		"its first provider ID":          nodeUpdate(t, s, "n1", func(n *corev1.Node) { n.Spec.ProviderID = "cloud://1" }),
		"its address for the cloud":      nodeUpdate(t, s, "n1", func(n *corev1.Node) { n.Annotations["alpha.kubernetes.io/provided-node-ip"] = "10.0.0.9" }),
		"removing a label":               nodeUpdate(t, s, "n1", func(n *corev1.Node) { delete(n.Labels, "zone") }),
		"its address":                    nodeUpdate(t, s, "n1", func(n *corev1.Node) { n.Annotations[api.AddressAnnotation] = "10.0.0.10:7420" }),
		"its reserved endpoints":         nodeUpdate(t, s, "n1", func(n *corev1.Node) { n.Annotations[api.ReservedAnnotation] = "{}" }),
		"its Service activity":           nodeUpdate(t, s, "n1", func(n *corev1.Node) { n.Annotations[sleep.NodeAnnotation] = `{"drained":7}` }),
		"its ingress status":             nodeUpdate(t, s, "n1", func(n *corev1.Node) { n.Annotations[ingressapi.NodeAnnotation] = `{"ports":[80]}` }),
		"its pod's status":               change(command.Status, pod("mine", "")),
		"its pod's address":              change(command.Status, pod("mine", "", withPodIP("10.244.0.7"))),
		"deleting its terminating pod":   {Op: command.Delete, Key: api.KeyOf(pod("mine-ending", "")), UID: "mine-ending"},
		"an event of itself":             change(command.Create, event("e", "n1", ofNode)),
		"an event of its pod":            change(command.Create, event("e", "n1", ofMine)),
		"an event of a deleted pod":      change(command.Create, event("e", "n1", corev1.ObjectReference{Kind: "Pod", Namespace: "default", Name: "gone", UID: "gone"})),
		"updating its event":             change(command.Update, event("mine", "n1", ofMine)),
		"an event that expired":          change(command.Update, event("expired", "n1", ofMine)),
		"an event of an earlier pod UID": change(command.Create, event("e", "n1", corev1.ObjectReference{Kind: "Pod", Namespace: "default", Name: "other", UID: "earlier"})),
	} {
		if err := rights.Write(s, n1, c, sleep.NodeAnnotation, ingressapi.NodeAnnotation); err != nil {
			t.Errorf("%s: denied: %v", name, err)
		}
	}
}

// vanishing is a replica whose Nodes disappear after a number of lookups.
type vanishing struct {
	rights.Objects
	lookups int
}

func (v *vanishing) Get(key api.Key) (*journal.Record, bool) {
	if key.Resource == "nodes" {
		if v.lookups--; v.lookups < 0 {
			return nil, false
		}
	}
	return v.Objects.Get(key)
}

// The first lookup, which checks the node's membership, still finds the Node.
func TestANodeDeletedDuringAuthorizationIsForbidden(t *testing.T) {
	s := cluster(t)
	for name, c := range map[string]command.Change{
		"status": change(command.Status, node("n1", "")),
		"labels": nodeUpdate(t, s, "n1", label("disk")),
		"pod":    change(command.Status, pod("mine", "", withPodIP("10.244.0.7"))),
	} {
		if err := rights.Write(&vanishing{s, 1}, n1, c); !apierrors.IsForbidden(err) {
			t.Errorf("%s: %v; want Forbidden", name, err)
		}
	}
}

// A provider ID may have at most 2,048 bytes (maxProviderID).
func TestForbiddenNodeWrites(t *testing.T) {
	s := cluster(t)
	with := func(c command.Change, edit func(*command.Change)) command.Change { edit(&c); return c }
	noUID := func(c *command.Change) { c.UID = "" }
	for name, c := range map[string]command.Change{
		"a secret":              change(command.Create, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "b"}}),
		"a secret of its pod":   change(command.Update, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "a"}}),
		"a token":               {Op: command.Delete, Key: api.Key{Resource: "secrets", Namespace: "kube-system", Name: "bootstrap-token-x"}},
		"a namespace":           change(command.Create, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "x"}}),
		"a service":             change(command.Status, &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "x"}}),
		"another node's status": change(command.Status, node("n2", "")),
		"another node's labels": nodeUpdate(t, s, "n2", label("disk")),
		"deleting its node":     {Op: command.Delete, Key: api.Key{Resource: "nodes", Name: "n1"}, UID: "n1"},
		"a new node":            change(command.Create, node("n4", id1)),
		"re-creating its node":  change(command.Create, node("n1", id1)),
		"no taints":             nodeUpdate(t, s, "n1", func(n *corev1.Node) { n.Spec.Taints = nil }),
		"another machine id":    nodeUpdate(t, s, "n1", func(n *corev1.Node) { n.Annotations[pki.MachineAnnotation] = id2 }),
		"an annotation":         nodeUpdate(t, s, "n1", func(n *corev1.Node) { n.Annotations["x"] = "y" }),
		"no address":            nodeUpdate(t, s, "n1", func(n *corev1.Node) { delete(n.Annotations, api.AddressAnnotation) }),
		"an address, and more": nodeUpdate(t, s, "n1", func(n *corev1.Node) {
			n.Annotations[api.AddressAnnotation], n.Annotations["x"] = "10.0.0.10:7420", "y"
		}),
		"another pod CIDR":             nodeUpdate(t, s, "n1", func(n *corev1.Node) { n.Spec.PodCIDR = "10.244.1.0/24" }),
		"a huge provider ID":           nodeUpdate(t, s, "n1", func(n *corev1.Node) { n.Spec.ProviderID = strings.Repeat("x", 3000) }),
		"cordon":                       nodeUpdate(t, s, "n1", func(n *corev1.Node) { n.Spec.Unschedulable = true }),
		"an owner":                     nodeUpdate(t, s, "n1", func(n *corev1.Node) { n.OwnerReferences = []metav1.OwnerReference{{Name: "x"}} }),
		"a finalizer":                  nodeUpdate(t, s, "n1", func(n *corev1.Node) { n.Finalizers = []string{"x/y"} }),
		"the label of servers":         nodeUpdate(t, s, "n1", label("node-role.kubernetes.io/control-plane")),
		"a label for isolation":        nodeUpdate(t, s, "n1", label("node-restriction.kubernetes.io/pci")),
		"a subdomain of that label":    nodeUpdate(t, s, "n1", label("x.node-restriction.kubernetes.io/pci")),
		"a label of Kubernetes":        nodeUpdate(t, s, "n1", label("x.k8s.io/y")),
		"labels without a version":     with(nodeUpdate(t, s, "n1", label("disk")), func(c *command.Change) { c.Version = 0 }),
		"labels without a UID":         with(nodeUpdate(t, s, "n1", label("disk")), noUID),
		"a status without a UID":       with(change(command.Status, node("n1", "")), noUID),
		"a node that is a pod":         {Op: command.Status, Key: api.Key{Resource: "nodes", Name: "n1"}, UID: "n1", Object: pod("n1", "")},
		"a node without an object":     {Op: command.Status, Key: api.Key{Resource: "nodes", Name: "n1"}, UID: "n1"},
		"a node that is nil":           {Op: command.Update, Key: api.Key{Resource: "nodes", Name: "n1"}, UID: "n1", Object: (*corev1.Node)(nil)},
		"another pod's status":         change(command.Status, pod("other", "")),
		"a pending pod's status":       change(command.Status, pod("pending", "")),
		"its pod's status, any UID":    with(change(command.Status, pod("mine", "")), noUID),
		"resource claims":              change(command.Status, pod("mine", "", func(p *corev1.Pod) { p.Status.ResourceClaimStatuses = []corev1.PodResourceClaimStatus{{Name: "x"}} })),
		"a loopback pod IP":            change(command.Status, pod("mine", "", withPodIP("127.0.0.1"))),
		"a pod IP outside its CIDR":    change(command.Status, pod("mine", "", withPodIP("10.244.1.7"))),
		"a huge, invalid pod IP":       change(command.Status, pod("mine", "", withPodIP(strings.Repeat("x", 3<<20)))),
		"a status under another name":  {Op: command.Status, Key: api.KeyOf(pod("mine", "")), UID: "mine", Object: pod("other", "")},
		"a status that is an event":    {Op: command.Status, Key: api.KeyOf(pod("mine", "")), UID: "mine", Object: event("mine", "n1", ofMine)},
		"a binding":                    change(command.Update, pod("pending", "n1")),
		"its own pod's spec":           change(command.Update, pod("mine", "n1")),
		"a pod":                        change(command.Create, pod("new", "n1")),
		"deleting a live pod":          {Op: command.Delete, Key: api.KeyOf(pod("mine", "")), UID: "mine"},
		"deleting another node's pod":  {Op: command.Delete, Key: api.KeyOf(pod("other-ending", "")), UID: "other-ending"},
		"bypassing a pod's finalizers": {Op: command.Purge, Key: api.KeyOf(pod("mine-ending", "")), UID: "mine-ending"},
		"deleting a pod without a UID": {Op: command.Delete, Key: api.KeyOf(pod("mine-ending", ""))},
		"an event of another node":     change(command.Create, event("e", "n1", corev1.ObjectReference{Kind: "Node", Name: "n2"})),
		"an event of another's pod":    change(command.Create, event("e", "n1", ofOther)),
		"an event in another's name":   change(command.Create, event("e", "n2", ofMine)),
		"an event of a service":        change(command.Create, event("e", "n1", corev1.ObjectReference{Kind: "Service", Namespace: "default", Name: "x"})),
		"an event elsewhere":           change(command.Create, event("e", "n1", ofMine, func(e *corev1.Event) { e.Namespace = "kube-system" })),
		"an event without a name":      change(command.Create, event("", "n1", ofMine)),
		"an event with a finalizer":    change(command.Create, event("e", "n1", ofMine, func(e *corev1.Event) { e.Finalizers = []string{"x/y"} })),
		"an event with an owner":       change(command.Create, event("e", "n1", ofMine, func(e *corev1.Event) { e.OwnerReferences = []metav1.OwnerReference{{Name: "x"}} })),
		"another's event":              change(command.Update, event("other", "n1", ofMine)),
		"deleting an event":            {Op: command.Delete, Key: api.KeyOf(event("other", "", ofMine))},
		"no operation":                 {Key: api.KeyOf(pod("mine", "")), UID: "mine", Object: pod("mine", "")},
	} {
		err := rights.Write(s, n1, c)
		if !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), `node "n1" may not write `+c.Key.String()) {
			t.Errorf("%s: %v; want Forbidden", name, err)
		}
	}
}

// A node with a stale view gets the same error as from the registry.
func TestStaleWritesGetConflictOrNotFound(t *testing.T) {
	s := cluster(t)
	again := change(command.Status, pod("mine", ""))
	again.UID = "earlier"
	if err := rights.Write(s, n1, again); !apierrors.IsConflict(err) {
		t.Errorf("a re-created pod: got %v, want Conflict", err)
	}
	if err := rights.Write(s, n1, change(command.Status, pod("gone", ""))); !apierrors.IsNotFound(err) {
		t.Errorf("a deleted pod: got %v, want NotFound", err)
	}
	labels := nodeUpdate(t, s, "n1", label("disk"))
	labels.Version++
	if err := rights.Write(s, n1, labels); !apierrors.IsConflict(err) {
		t.Errorf("another version of the Node: got %v, want Conflict", err)
	}
}

// Nodes, Namespaces, Services and their endpoints are readable by all nodes. The Secrets a and pull-a and the ConfigMap
// env-a belong to n1's pod; those with b belong to n2's.
func TestNodeReadPermissions(t *testing.T) {
	s := cluster(t)
	key := func(resource, name string) api.Key {
		return api.Key{Resource: resource, Namespace: "default", Name: name}
	}
	for k, allowed := range map[api.Key]bool{
		{Resource: "nodes", Name: "n2"}:                  true,
		{Resource: "namespaces", Name: "default"}:        true,
		key("services", "x"):                             true,
		key("endpoints", "x"):                            true,
		key("endpointslices.discovery.k8s.io", "x"):      true,
		key("pods", "mine"):                              true,
		key("pods", "other"):                             false,
		key("pods", "pending"):                           false,
		key("pods", "gone"):                              false,
		key("secrets", "a"):                              true,
		key("secrets", "pull-a"):                         true,
		key("configmaps", "env-a"):                       true,
		key("secrets", "b"):                              false,
		key("configmaps", "env-b"):                       false,
		key("configmaps", "a"):                           false,
		key("events", "mine"):                            false,
		key("deployments.apps", "x"):                     false,
		{Resource: "secrets", Namespace: "x", Name: "a"}: false,
		{Resource: "secrets", Namespace: "kube-system", Name: "bootstrap-token-x"}: false,
	} {
		err := rights.Read(s, n1, k)
		if allowed && err != nil || !allowed && (!apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "may not read "+k.String())) {
			t.Errorf("%s: got %v; want allowed: %t", k, err, allowed)
		}
	}
	for _, resource := range rights.Shared {
		if api.KindFor(resource) == nil {
			t.Errorf("there is no %s", resource)
		}
	}
}

func TestARemovedNodeHasNoPermissions(t *testing.T) {
	s := cluster(t)
	status := change(command.Status, node("n1", ""))
	for name, who := range map[string]pki.Identity{
		"deleted":                     {Node: "n9", Machine: id1},
		"a worker under another name": {Node: "n2", Machine: id1},
		"a server under another name": {Node: "n1", Machine: id2, Server: true},
		"a Node without a machine ID": {Node: "n3", Machine: id1},
	} {
		if err := rights.Known(s, who); !errors.Is(err, rights.ErrRemoved) {
			t.Errorf("%s is known: %v", name, err)
		}
		for what, err := range map[string]error{"write": rights.Write(s, who, status), "read": rights.Read(s, who, api.Key{Resource: "nodes", Name: "n1"})} {
			if !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "not a member of the cluster") {
				t.Errorf("%s: %s: %v; want Forbidden", name, what, err)
			}
		}
	}
	if err := rights.Known(s, pki.Identity{Node: "n3"}); !errors.Is(err, rights.ErrRemoved) {
		t.Errorf("an empty machine ID: %v", err)
	}
	if err := rights.Known(s, n1); err != nil {
		t.Error(err)
	}
	empty := journal.NewState(api.Decode)
	if err := rights.Known(empty, n1); !errors.Is(err, rights.ErrNotReady) {
		t.Errorf("an empty replica: %v, want ErrNotReady", err)
	}
	if err := rights.Write(empty, n1, status); !apierrors.IsServiceUnavailable(err) {
		t.Errorf("an empty replica: %v, want ServiceUnavailable", err)
	}
}

func TestServersAndUsers(t *testing.T) {
	s := cluster(t)
	secret := change(command.Create, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "b"}})
	for _, who := range []pki.Identity{server, admin} {
		if err := errors.Join(rights.Write(s, who, secret), rights.Read(s, who, secret.Key)); err != nil {
			t.Errorf("%s: denied: %v", who, err)
		}
	}
	for who, wantText := range map[*pki.Identity]string{&reader: "regardless of RBAC roles", {}: "client certificate", {User: "x"}: "system:masters"} {
		for what, err := range map[string]error{"write": rights.Write(s, *who, secret), "read": rights.Read(s, *who, secret.Key)} {
			if !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), wantText) {
				t.Errorf("%s: %s: %v; want Forbidden", who, what, err)
			}
		}
	}
}

func TestUserInfo(t *testing.T) {
	was := slices.Clone(reader.Groups)
	for name, c := range map[string]struct {
		who    pki.Identity
		groups []string
	}{
		"ada":              {admin, []string{"system:masters", "system:authenticated"}},
		"bob":              {reader, []string{"readers", "system:authenticated"}},
		"system:node:n1":   {n1, []string{"system:nodes", "system:authenticated"}},
		"system:node:n2":   {server, []string{"system:nodes", "system:authenticated"}},
		"system:anonymous": {pki.Identity{}, []string{"system:unauthenticated"}},
	} {
		if u := rights.UserInfo(c.who); u.GetName() != name || !slices.Equal(u.GetGroups(), c.groups) {
			t.Errorf("%s: got user %s with groups %v", name, u.GetName(), u.GetGroups())
		}
	}
	if !slices.Equal(was, reader.Groups) {
		t.Error("the groups were changed")
	}
	for who, allowed := range map[*pki.Identity]bool{&admin: true, &reader: false, &n1: false, &server: false, {}: false} {
		if err := rights.Masters(*who); (err == nil) != allowed {
			t.Errorf("%s: got %v; want allowed: %t", who, err, allowed)
		}
	}
}
