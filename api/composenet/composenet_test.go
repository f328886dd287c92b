package composenet

import (
	"maps"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/internal/must"
)

const proxyLabel = LabelPrefix + "proxy-123456"

// creating returns the policy of a project that is named after its namespace, and creates the network "proxy".
func creating(namespace string) *networkingv1.NetworkPolicy {
	peer := networkingv1.NetworkPolicyPeer{PodSelector: &metav1.LabelSelector{MatchLabels: map[string]string{proxyLabel: "true"}}}
	return &networkingv1.NetworkPolicy{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "web", Labels: map[string]string{composelabels.ManagedBy: composelabels.Manager, composelabels.Project: namespace}},
		Spec:       networkingv1.NetworkPolicySpec{Ingress: []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{peer}}}},
	}
}

// external is like creating, for a project that declares the network external.
func external(namespace string) *networkingv1.NetworkPolicy {
	policy := creating(namespace)
	policy.Spec.Ingress[0].From[0].NamespaceSelector = &metav1.LabelSelector{}
	return policy
}

// cluster has one policy per namespace. The user "admin" can edit all namespaces, and a user "a+b" only a and b.
type cluster struct {
	t         *testing.T
	policies  map[string]*networkingv1.NetworkPolicy
	recreated string              // a namespace that has a new UID
	aliases   map[string][]string // of each namespace's Service
	warnings  []string
}

func newCluster(t *testing.T, fromOlderServer ...*networkingv1.NetworkPolicy) *cluster {
	c := &cluster{t: t, policies: map[string]*networkingv1.NetworkPolicy{}}
	for _, policy := range fromOlderServer {
		c.policies[policy.Namespace] = policy
	}
	c.reconcile()
	return c
}

func (c *cluster) read() *Networks {
	byNamespace := func(a, b *networkingv1.NetworkPolicy) int { return strings.Compare(a.Namespace, b.Namespace) }
	return Read(slices.SortedFunc(maps.Values(c.policies), byNamespace), func(name string) *corev1.Namespace {
		uid := types.UID("uid-" + name)
		if name == c.recreated {
			uid += "-2"
		}
		return &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{UID: uid}}
	})
}

func (c *cluster) reconcile() {
	for _, policy := range c.read().Outdated() {
		c.policies[policy.Namespace] = policy
	}
	if again := c.read().Outdated(); len(again) > 0 {
		c.t.Fatalf("still outdated after an update: %v", again)
	}
}

func (c *cluster) admit(user string, policy *networkingv1.NetworkPolicy) (*networkingv1.NetworkPolicy, error) {
	canEdit := func(namespace string) bool {
		return user == "admin" || slices.Contains(strings.Split(user, "+"), namespace)
	}
	return c.read().Admit(policy, Client{
		User:    user,
		CanEdit: canEdit,
		Warn:    func(message string) { c.warnings = append(c.warnings, message) },
		Aliases: func(namespace, _ string) []string { return c.aliases[namespace] },
	})
}

func (c *cluster) up(user string, policy *networkingv1.NetworkPolicy) {
	c.t.Helper()
	admitted, err := c.admit(user, policy)
	must.Succeed(c.t, err)
	c.policies[policy.Namespace] = admitted
	c.reconcile()
}

func (c *cluster) down(namespace string) {
	delete(c.policies, namespace)
	c.reconcile()
}

func (c *cluster) expectRefusal(user string, policy *networkingv1.NetworkPolicy, want string) {
	c.t.Helper()
	if _, err := c.admit(user, policy); err == nil || !strings.Contains(err.Error(), want) {
		c.t.Errorf("got the error %v, want %q", err, want)
	}
}

// expectShared checks the namespaces that a policy admits. want is empty for a private network.
func (c *cluster) expectShared(namespace, want string) {
	c.t.Helper()
	if got := strings.Join(listedNamespaces(&c.policies[namespace].Spec.Ingress[0].From[0]), " "); got != want {
		c.t.Errorf("%s admits %q, want %q", namespace, got, want)
	}
}

func TestOnlyTheOwnersEditorsJoin(t *testing.T) {
	c := newCluster(t)
	c.up("a", creating("a"))
	c.expectRefusal("b", external("b"), `network "proxy" belongs to namespace a`)
	c.up("a+b", external("b"))
	c.up("b", external("b")) // a member needs no further permission
	c.expectShared("a", "a b")
	c.expectShared("b", "a b")
	c.expectRefusal("b+c", external("c"), "belongs to namespace a")
	c.down("b")
	c.expectShared("a", "")
}

func TestACopiedMembershipGrantsNothing(t *testing.T) {
	c := newCluster(t)
	c.up("a", creating("a"))
	copied := c.policies["a"].DeepCopy()
	copied.Namespace = "b"
	c.up("b", copied)
	c.expectShared("a", "")
}

func TestANetworkOutlastsItsOwnersDown(t *testing.T) {
	c := newCluster(t)
	c.up("admin", creating("a"))
	c.up("admin", external("b"))
	c.down("a")
	c.expectRefusal("b+c", external("c"), "belongs to namespace a")
	c.up("c", creating("c"))
	c.up("a", creating("a"))
	c.expectShared("b", "a b")

	c.down("c")
	c.down("a")
	c.recreated = "a"
	c.expectRefusal("a", external("a"), "belongs to namespace b")
}

func TestACreatorTakesOverFromTheFirstMember(t *testing.T) {
	c := newCluster(t)
	c.up("admin", external("a"))
	c.expectRefusal("c", external("c"), "belongs to namespace a")
	c.up("admin", creating("b"))
	c.expectShared("a", "a b")
	c.expectRefusal("a+c", external("c"), "belongs to namespace b")
}

func TestTakingANameFirstGainsNothing(t *testing.T) {
	for _, early := range []*networkingv1.NetworkPolicy{creating("a"), external("a")} {
		c := newCluster(t)
		c.up("a", early)
		c.up("admin", creating("b"))
		c.up("admin", external("c"))
		c.up("a", early)
		c.expectShared("b", "b c")
		c.expectShared("c", "b c")
	}
}

func TestOneUsersCreatorsShareANetworkUnlessTheyAreCopies(t *testing.T) {
	c := newCluster(t)
	c.up("admin", creating("a"))
	c.up("admin", creating("b"))
	staging := creating("a")
	staging.Namespace = "staging"
	c.up("admin", staging)
	c.expectShared("a", "a b")
	c.expectRefusal("admin", external("c"), "a, staging each have")
}

func TestDeclaringAPrivateNetworkExternalJoinsTheOther(t *testing.T) {
	c := newCluster(t, creating("a"), creating("b"))
	c.expectShared("a", "")
	c.expectRefusal("b", external("b"), "belongs to namespace a")
	c.up("admin", external("b"))
	c.expectShared("a", "a b")
}

func TestAnOlderMemberSharesNamesOnlyOnceItIsAuthorized(t *testing.T) {
	c := newCluster(t, creating("a"), external("b"))
	c.up("b", external("b"))
	if shared := SharedWith(c.policies["b"]); len(shared) > 0 {
		t.Errorf("an unverified member shares names with %v", shared)
	}
	c.up("a+b", external("b"))
	if shared := SharedWith(c.policies["b"])[proxyLabel]; !slices.Contains(shared, "a") {
		t.Errorf("an authorized member shares names with %v, which lacks the owner", shared)
	}
}

func TestAnUpgradeKeepsConnectionsAndAddsNone(t *testing.T) {
	c := newCluster(t, external("a"), external("b"), creating("c"))
	c.up("a", external("a"))
	c.expectShared("a", "a b c")
	c.expectShared("c", "")
	c.expectRefusal("d", external("d"), "belongs to namespace c")
	c.up("admin", external("b"))
	c.expectShared("b", "a b c")
	c.expectShared("c", "b c")
}
