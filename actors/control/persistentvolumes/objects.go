package persistentvolumes

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/klog/v2"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// volumeOf returns the PersistentVolume that a PVC names, or nil.
func volumeOf(hub *journal.Hub, claim api.Key) *corev1.PersistentVolume {
	if c := journal.MustGet[*corev1.PersistentVolumeClaim](hub, claim.Namespace, claim.Name); c != nil {
		return journal.MustGet[*corev1.PersistentVolume](hub, "", c.Spec.VolumeName)
	}
	return nil
}

func event(hub *journal.Hub, about api.Object, kind, reason, message string, now time.Time) command.Change {
	return command.Event(about, reconcile.Lookup(hub), persistent.Provisioner, "", kind, reason, message, now)
}

func create(o api.Object) command.Change {
	prepared, err := strategy.Prepare(o)
	if err != nil { // o is built from validated objects
		panic(fmt.Errorf("build %s: %w", api.KeyOf(o), err))
	}
	return command.Change{Op: command.Create, Key: api.KeyOf(prepared), Object: prepared}
}

// removeFinalizer removes Troupe's finalizer. It purges a terminating object that has no finalizer left.
func removeFinalizer(old, updated api.Object) command.Change {
	updated.SetFinalizers(slices.DeleteFunc(updated.GetFinalizers(), func(f string) bool { return f == persistent.Finalizer }))
	c := command.Replace(old, updated)
	if updated.GetDeletionTimestamp() != nil && len(updated.GetFinalizers()) == 0 {
		c.Op, c.Object = command.Purge, nil
	}
	return c
}

// availability is the state of a node, ordered by the certainty that nothing runs there.
type availability uint8

const (
	nodeReachable    availability = iota
	nodeDown                      // unreachable, or its disk has failed; pods may still be running
	nodeLeaseExpired              // no at-most-once pod is running there
	nodeOutOfService              // an administrator added the out-of-service taint
	nodeRemoved                   // the Node was deleted
)

func availabilityOf(n *corev1.Node) availability {
	switch {
	case n == nil:
		return nodeRemoved
	case downSince(n) == nil:
		return nodeReachable
	case slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool {
		return t.Key == corev1.TaintNodeOutOfService && t.Effect == corev1.TaintEffectNoExecute
	}):
		return nodeOutOfService
	case n.Annotations[liveness.LeaseEnded] != "":
		return nodeLeaseExpired
	}
	return nodeDown
}

// diskFailed reports whether n is reachable, but cannot use its data directory.
func diskFailed(n *corev1.Node) bool {
	return n != nil && liveness.FaultOf(n).Reason == liveness.DataDirectoryFailed
}

// downSince returns when n became unreachable or was fenced, or nil.
func downSince(n *corev1.Node) *time.Time {
	if c := nodecondition.Ready(n); c.Status == corev1.ConditionUnknown || n != nil && liveness.Fenced(n) {
		return &c.LastTransitionTime.Time
	}
	return nil
}

// placementObstacle returns why p could not follow its volume to n, or "" if these checks find no reason.
func placementObstacle(hub *journal.Hub, n *corev1.Node, p *corev1.Pod) string {
	if n.Spec.Unschedulable {
		return "the node is cordoned"
	}
	isMandatory := func(t *corev1.Taint) bool { return t.Effect != corev1.TaintEffectPreferNoSchedule }
	const comparisonOperators = false // the toleration operators Lt and Gt
	if taint, found := schedulingv1.FindMatchingUntoleratedTaint(klog.Background(), n.Spec.Taints, p.Spec.Tolerations, isMandatory, comparisonOperators); found {
		return "it does not tolerate the taint " + taint.Key
	}
	if ok, _ := nodeaffinity.GetRequiredNodeAffinity(p).Match(n); !ok {
		return "the node does not match its node selector or affinity" + bindMountAdvice(p)
	}
	for _, claim := range api.LastingClaimsOf(p) {
		if v := volumeOf(hub, claim); v != nil && !persistent.Ours(v) && storagehelpers.CheckNodeAffinity(v, n.Labels) != nil {
			return "the volume of its PVC " + claim.Name + " is not accessible from that node"
		}
	}
	return ""
}

// bindMountAdvice explains the node affinity that "troupe compose" has set. It returns "" for other pods.
func bindMountAdvice(p *corev1.Pod) string {
	if !composelabels.IsManaged(p) {
		return ""
	}
	var paths []string
	for _, v := range p.Spec.Volumes {
		if v.HostPath != nil {
			paths = append(paths, v.HostPath.Path)
		}
	}
	if len(paths) == 0 {
		return "; Compose sets that for a port on the node's address, or for a bind mount of a service that shares a volume"
	}
	return fmt.Sprintf(`, because of its bind mount of %s: list directories in x-troupe.copy_binds, or use "troupe compose up --copy-binds", which also copies files`,
		strings.Join(paths, " and "))
}

// resourceShortage describes a resource of which n has too little free for p, or returns "".
func resourceShortage(hub *journal.Hub, n *corev1.Node, p *corev1.Pod) string {
	used := fit.New[api.Key]()
	for _, r := range hub.Index(api.OnNode(n.Name), "pods") {
		if other := journal.MustDecode[*corev1.Pod](r); !api.Ended(other.Status.Phase) && other.UID != p.UID {
			used.Add(r.Key, fit.Of(other))
		}
	}
	for _, l := range used.Lacks(fit.Of(p), n.Status.Allocatable) {
		return "the node has insufficient " + string(l.Name) // the first shortage is enough
	}
	return ""
}

func keysOf(hub *journal.Hub, resource string) (keys []api.Key) {
	for _, r := range hub.List(resource, "") {
		keys = append(keys, r.Key)
	}
	return keys
}

// Route returns the volumes that a change of a PVC, a pod, a node or a backup repository affects.
func Route(hub *journal.Hub) func(journal.Changed) []api.Key {
	return func(c journal.Changed) (keys []api.Key) {
		if !hub.Snapshot().Any(api.Volumes) {
			return nil
		}
		if key := cmp.Or(c.New, c.Old).Key; key.Resource == api.Secrets {
			if key.Namespace == metav1.NamespaceSystem && strings.HasPrefix(key.Name, persistent.RepositoryPrefix) {
				return keysOf(hub, api.Volumes)
			}
			return nil
		}
		switch o := reconcile.Object(cmp.Or(c.New, c.Old)).(type) {
		case *corev1.PersistentVolumeClaim:
			return []api.Key{{Resource: api.Volumes, Name: o.Spec.VolumeName}}
		case *corev1.Pod:
			keys = routeToHostPaths(hub, o)
			for _, claim := range api.ClaimsOf(o) {
				if v := volumeOf(hub, claim); v != nil {
					keys = append(keys, api.KeyOf(v))
				}
			}
		case *corev1.Node:
			was := journal.MustDecode[*corev1.Node](c.Old)
			healthChanged := c.New == nil || availabilityOf(was) != availabilityOf(o) || diskFailed(was) != diskFailed(o)
			if healthChanged || was != nil && plannedStopChanged(was, o) {
				return keysOf(hub, api.Volumes)
			}
		}
		return keys
	}
}

// RouteClaims returns the PVCs that a change of a StorageClass affects.
func RouteClaims(hub *journal.Hub) func(journal.Changed) []api.Key {
	return func(c journal.Changed) []api.Key {
		if cmp.Or(c.New, c.Old).Key.Resource != api.StorageClasses {
			return nil
		}
		return keysOf(hub, api.Claims)
	}
}
