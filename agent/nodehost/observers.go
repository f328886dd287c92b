package nodehost

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/actors/node/overdue"
	"github.com/troupe-sh/troupe/agent/nodehealth"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/api/kubeversion"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/apiserver/reasons"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/route"
	"github.com/troupe-sh/troupe/runtime/sandbox"
)

// probingPods is the number of pods from which the pod network is probed.
const probingPods = 2

// setObservers registers the health checks that "troupe why" runs for this node and for its part in the
// control plane.
func (n *Node) setObservers(routes *route.Routes) {
	n.Agent.SetObserver("node", observer(api.Key{Resource: "nodes", Name: n.Settings.Name}, n.nodeFailures))
	n.Agent.SetObserver("host rules", observer(api.Key{Resource: "nodes", Name: n.Settings.Name}, n.ruleConflicts))
	n.Agent.SetObserver("control plane", observer(problem.Cluster, n.controlPlaneFailures))
	n.Agent.SetObserver("followers", n.followersCatchingUp)
	n.Agent.SetObserver("disk usage", n.diskUsageObserver())
	n.Agent.SetObserver("calls", n.overdueCalls)
	n.Agent.SetObserver("expiries", observer(problem.Cluster, n.expiries))
	n.Agent.SetObserver("tokens", n.expiringTokens)
	n.Agent.SetObserver("maintenance", observer(problem.Cluster, n.dueMaintenance))
	if n.Cluster == nil || n.Settings.Network.CNI { // with plugins, the probed addresses need not exist
		return
	}
	peers := &nodehealth.Peers{Node: n.Settings.Name, Routes: routes, PodNamespaces: n.unrestrictedPodNamespaces}
	n.Agent.SetObserver("peers", func(ctx context.Context) ([]*messages.Observation, error) {
		if n.Cluster.Leader() == "" { // without a leader, unreachable nodes remain Ready and would be probed
			return nil, nil
		}
		return peers.Observe(ctx, n.nodes())
	})
}

// observer adapts a function that returns reasons about one object, of which any can be nil.
func observer(about api.Key, measure func(context.Context) ([]*messages.Reason, error)) reasons.Observer {
	return func(ctx context.Context) (found []*messages.Observation, err error) {
		all, err := measure(ctx)
		for _, r := range all {
			if r != nil {
				found = append(found, why.Observation(about, "", r))
			}
		}
		return found, err
	}
}

func (n *Node) nodeFailures(ctx context.Context) ([]*messages.Reason, error) {
	disk, err := diskOf(n.Settings.DataDir)
	all := append(n.writes.reasons(time.Now()), disk.Reason())
	for _, tree := range n.Agent.Running() {
		if tree != n.Agent.Control() { // controlPlaneFailures covers the control tree
			all = append(all, failedActors(tree)...)
		}
	}
	for _, u := range n.dns.FailingUpstreams() {
		all = append(all, nodehealth.FailingResolvers(u.Domain, u.Resolvers))
	}
	if h := n.lastHealth.Load(); h != nil {
		for _, w := range h.Warnings {
			switch w.Reason {
			case catalog.AddressRangeConflict:
				all = append(all, why.Of("its host", why.Stuck(catalog.AddressRangeConflict, "has an address conflict: %s", w.Message)))
			case catalog.IPv6Disabled:
				all = append(all, why.Of("its host", why.Stuck(catalog.IPv6Disabled, "cannot run a dual-stack node: %s", w.Message)))
			}
		}
	}
	if r, _ := n.Agent.Why(ctx, "node/addresses", api.Key{}); r.GetCode() == catalog.FloatingAddressFailed { // the actor need not exist
		all = append(all, why.Of("its host", r))
	}
	return all, err
}

func (n *Node) overdueCalls(context.Context) ([]*messages.Observation, error) {
	return overdue.Observations(supervise.Calls(n.Agent.System), n.Replica.Hub().Snapshot(), n.Settings.Name, time.Now()), nil
}

func (n *Node) controlPlaneFailures(context.Context) ([]*messages.Reason, error) {
	journal := n.Replica.Journal
	if journal == nil {
		return nil, nil
	}
	disk, err := diskOf(n.Settings.DataDir)
	all := []*messages.Reason{nodehealth.Journal(n.Settings.Name, journal.Stalled(), disk)}
	if control := n.Agent.Control(); control != nil {
		all = slices.Concat(all, failedActors(control), nodehealth.LaggingVoters(journal.Servers(), n.nodes(), time.Now()))
	}
	return all, err
}

func (n *Node) followersCatchingUp(context.Context) ([]*messages.Observation, error) {
	if !n.Agent.Leads() {
		return nil, nil
	}
	return nodehealth.CatchingUp(n.Replica.Journal.Servers(), n.nodes()), nil
}

func (n *Node) expiries(context.Context) ([]*messages.Reason, error) {
	store, now := n.Credentials.Store, time.Now()
	if store == nil || !store.Joined() {
		return nil, nil
	}
	all := []*messages.Reason{nodehealth.NodeCertificate(n.Settings.Name, store.Certificate(), now)}
	if !n.Agent.Leads() {
		return all, nil
	}
	expiries, _ := join.Expiries(n.Replica.Hub().Snapshot(), store.State(), now) // "troupe credential ls" reports an invalid record
	for _, e := range expiries {
		all = append(all, nodehealth.CredentialExpiry(e, now))
	}
	return append(all, nodehealth.CA(store.State(), now)...), nil
}

func (n *Node) expiringTokens(context.Context) (found []*messages.Observation, _ error) {
	if issuer := n.Credentials.Tokens; issuer != nil {
		for _, use := range issuer.Expiring(time.Now()) {
			found = append(found, nodehealth.TokenExpiry(use))
		}
	}
	return found, nil
}

// dueMaintenance reports the steps that Troupe leaves to an administrator, apart from those for the cluster's CA.
func (n *Node) dueMaintenance(context.Context) ([]*messages.Reason, error) {
	if !n.Agent.Leads() {
		return nil, nil
	}
	state := n.Replica.Hub().Snapshot()
	localCA := journal.LookupOrSkip[*corev1.Secret](state, journal.Key[*corev1.Secret](metav1.NamespaceSystem, certificate.LocalCASecret))
	// A new cluster runs at its version before it has recorded it.
	confirmed := max(kubescheme.Emulated(), kubeversion.Required(features.Enabled(state)))
	return []*messages.Reason{nodehealth.LocalCA(localCA, time.Now()), nodehealth.KubernetesVersion(confirmed)}, nil
}

// failedActors counts first, which is cheaper than listing thousands of healthy actors.
func failedActors(tree *supervise.Running) []*messages.Reason {
	if !slices.ContainsFunc(tree.Kinds(), func(k supervise.Kind) bool { return k.Actors[supervise.Failed] > 0 }) {
		return nil
	}
	return nodehealth.FailedActors(tree.Actors())
}

func diskOf(dir string) (nodehealth.Disk, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return nodehealth.Disk{}, fmt.Errorf("statfs %s: %w", dir, err)
	}
	return nodehealth.Disk{Size: int64(fs.Blocks) * fs.Bsize, Free: int64(fs.Bavail) * fs.Bsize, Inodes: fs.Files, FreeInodes: fs.Ffree}, nil
}

func (n *Node) nodes() []*corev1.Node {
	return journal.MustList[*corev1.Node](n.Replica.Hub(), "")
}

// unrestrictedPodNamespaces implements [nodehealth.Peers.PodNamespaces].
func (n *Node) unrestrictedPodNamespaces() (paths []string) {
	state := n.Replica.Hub().Snapshot()
	for _, record := range state.Index(api.OnNode(n.Settings.Name), "pods") {
		if len(state.List(api.NetworkPolicies, record.Key.Namespace)) > 0 {
			continue
		}
		if p := journal.MustDecode[*corev1.Pod](record); hasPlainNetwork(p) {
			paths = append(paths, sandbox.NetworkNamespace(n.Settings.RunDir, string(p.UID)))
			if len(paths) == probingPods {
				break
			}
		}
	}
	return paths
}

// hasPlainNetwork reports whether a pod is running in a network namespace that it cannot reconfigure.
func hasPlainNetwork(p *corev1.Pod) bool {
	running := p.Status.Phase == corev1.PodRunning && p.DeletionTimestamp == nil
	defaultSandbox := !p.Spec.HostNetwork && p.Spec.RuntimeClassName == nil
	if !running || !defaultSandbox || len(p.Spec.EphemeralContainers) > 0 {
		return false
	}
	return !slices.ContainsFunc(slices.Concat(p.Spec.InitContainers, p.Spec.Containers), hasExtraPrivileges)
}

func hasExtraPrivileges(c corev1.Container) bool {
	s := c.SecurityContext
	if s == nil {
		return false
	}
	privileged := s.Privileged != nil && *s.Privileged
	addsCapabilities := s.Capabilities != nil && len(s.Capabilities.Add) > 0
	return privileged || addsCapabilities
}
