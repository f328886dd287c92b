package features

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/kubeversion"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// Annotation of the namespace kube-system lists the enabled features, separated by commas.
const Annotation = "troupe.sh/required-features"

// Holder is the object that has [Annotation]. Every node's replica includes it.
var Holder = api.Key{Resource: "namespaces", Name: metav1.NamespaceSystem}

// Replica is a [journal.Hub] or a [journal.State].
type Replica interface {
	Get(api.Key) (*journal.Record, bool)
	List(resource, namespace string) []*journal.Record
}

// UnsupportedError names the nodes that must be upgraded before a feature can be used.
type UnsupportedError struct {
	Feature Feature
	Nodes   []string // sorted
}

// Problem is the error without the advice.
func (e *UnsupportedError) Problem() string {
	const shown = 10
	if len(e.Nodes) == 1 {
		return fmt.Sprintf("node %s does not support %s", e.Nodes[0], descriptions[e.Feature])
	}
	names := strings.Join(e.Nodes[:min(len(e.Nodes), shown)], ", ")
	if more := len(e.Nodes) - shown; more > 0 {
		names += fmt.Sprintf(" and %d more", more)
	}
	return fmt.Sprintf("nodes %s do not support %s", names, descriptions[e.Feature])
}

// Error implements error.
func (e *UnsupportedError) Error() string {
	return e.Problem() + `: upgrade Troupe there first ("troupe get nodes" shows the versions), or delete a node that is permanently lost`
}

// Check returns an [*UnsupportedError] if any node lacks f, including a node that is down. It
// reads every Node.
func Check(r Replica, f Feature) error {
	nodes, err := journal.List[*corev1.Node](r, "")
	if err != nil {
		return err
	}
	var lacking []string
	for _, node := range nodes {
		if Lacks(node, f) {
			lacking = append(lacking, node.Name)
		}
	}
	if len(lacking) > 0 {
		return &UnsupportedError{Feature: f, Nodes: lacking}
	}
	return nil
}

// Enable returns the change that records the first use of f, or the error of [Check]. Commit the
// change before anything that an older agent would mishandle. There is no change, and no Node is
// read, if f is enabled already.
func Enable(r Replica, f Feature) ([]command.Change, error) {
	namespace := systemNamespace(r)
	enabled := listedIn(namespace)
	if slices.Contains(enabled, string(f)) {
		return nil, nil
	}
	if err := Check(r, f); err != nil {
		return nil, err
	}
	if namespace == nil {
		return nil, nil // the cluster is still starting, and there is no object to record f in
	}
	enabled = append(enabled, string(f))
	slices.Sort(enabled)
	updated := namespace.DeepCopy()
	metav1.SetMetaDataAnnotation(&updated.ObjectMeta, Annotation, strings.Join(enabled, ","))
	return []command.Change{command.Replace(namespace, updated)}, nil
}

// OfNewCluster returns the features that a cluster requires from its creation.
func OfNewCluster() []string { return []string{kubeversion.Latest.Feature()} }

// Enabled returns the features that the cluster requires of every agent.
func Enabled(r Replica) []string { return listedIn(systemNamespace(r)) }

// IsEnabled reports whether the change of [Enable] was committed.
func IsEnabled(r Replica, f Feature) bool { return slices.Contains(Enabled(r), string(f)) }

// LongestLease returns the longest lease for at-most-once pods that the enabled features can give a node, or zero.
// NodeTimeouts lets a Node's annotation set the lease. With WireGuard a node can be at another site, where the
// default lease is longer.
func LongestLease(r Replica) time.Duration {
	switch {
	case IsEnabled(r, NodeTimeouts):
		return liveness.MaxNodeLease
	case IsEnabled(r, WireGuard):
		return liveness.OtherSiteTimeout
	}
	return 0
}

// Parse splits a value of [Annotation].
func Parse(annotation string) []string {
	return strings.FieldsFunc(annotation, func(c rune) bool { return c == ',' })
}

// systemNamespace returns nil in a cluster that is still starting for the first time.
func systemNamespace(r Replica) *corev1.Namespace {
	return journal.LookupOrSkip[*corev1.Namespace](r, Holder) // its controller reports an unreadable namespace
}

func listedIn(ns *corev1.Namespace) []string {
	if ns == nil {
		return nil
	}
	return Parse(ns.Annotations[Annotation])
}

// CheckAgent returns an error if the state in r requires a feature that this agent lacks. subject
// names that state, for example "the cluster".
func CheckAgent(r Replica, subject string) error {
	if unknown := Unknown(Enabled(r)); len(unknown) > 0 {
		return fmt.Errorf("this version of Troupe is too old for %s, which uses %s: install a newer version", subject, strings.Join(unknown, ", "))
	}
	return nil
}

// CheckVersion returns an error if the agent of n is known to be too old to share a cluster with this agent.
func CheckVersion(n *corev1.Node) error {
	if Lacks(n, ScaleToZero) { // the newest feature of the oldest supported version
		return fmt.Errorf("node %s reports version %s, which is too old for this cluster: upgrade Troupe on that node", n.Name, n.Status.NodeInfo.KubeletVersion)
	}
	return nil
}

// CheckJoin returns an error if the agent of n, which is joining and has not declared its features yet, is known to be
// too old for this agent or for the cluster's Kubernetes version.
func CheckJoin(r Replica, n *corev1.Node) error {
	version, required := n.Status.NodeInfo.KubeletVersion, kubeversion.Required(Enabled(r))
	if kubeversion.Precedes(version, required) {
		return fmt.Errorf("node %s reports version %s, which is too old for this cluster's Kubernetes %s: upgrade Troupe on that node", n.Name, version, required)
	}
	return CheckVersion(n)
}
