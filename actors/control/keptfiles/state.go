// Package keptfiles creates a released PersistentVolume for each disk with the files of a removed container. From then
// on, package persistentvolumes treats the disk like that of a deleted PVC. It is one actor, run by package reconcile.
package keptfiles

import (
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/containerfiles"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Resources are those that the controller watches.
var Resources = []string{"nodes"}

// New returns the constructor of the controller's decider.
func New(hub *journal.Hub) func(mailbox.Work) reconcile.Decider {
	return func(work mailbox.Work) reconcile.Decider { return &state{hub: hub, newUID: work.NewUID} }
}

type state struct {
	hub      *journal.Hub
	newUID   func() types.UID
	reported map[string][]containerfiles.Record // by node
	// registered has the reported disks that have had a volume. A report can outlast a volume that expires immediately.
	registered map[string]bool
}

// Reset implements [reconcile.Follower].
func (s *state) Reset() {
	s.reported = map[string][]containerfiles.Record{}
	for _, n := range journal.ListOrSkip[*corev1.Node](s.hub, "") {
		s.observe(n)
	}
}

// Changed implements [reconcile.Follower].
func (s *state) Changed(changes []journal.Changed) {
	for _, c := range changes {
		if c.Old != nil {
			delete(s.reported, c.Old.Key.Name)
		}
		if n := journal.DecodeOrSkip[*corev1.Node](c.New); n != nil {
			s.observe(n)
		}
	}
}

func (s *state) observe(n *corev1.Node) {
	if records := containerfiles.RecordsOf(n); len(records) > 0 {
		s.reported[n.Name] = records
	}
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) (d reconcile.Decision) {
	registered := map[string]bool{}
	for _, node := range slices.Sorted(maps.Keys(s.reported)) {
		for _, r := range s.reported[node] {
			if _, exists := s.hub.Get(api.Key{Resource: api.Volumes, Name: r.Disk}); exists || s.registered[r.Disk] {
				registered[r.Disk] = true
			} else {
				d.Changes = append(d.Changes, s.register(node, r, now)...)
			}
		}
	}
	s.registered = registered
	return d
}

// register returns the writes for a new disk. It ignores a record that gives no valid volume.
func (s *state) register(node string, r containerfiles.Record, now time.Time) []command.Change {
	namespace := journal.GetOrSkip[*corev1.Namespace](s.hub, "", r.Namespace)
	// The node may have been down for long, and the name may belong to another team by now.
	sameNamespace := namespace != nil && !r.PodCreated.Before(namespace.CreationTimestamp.Time)
	status := persistent.Status{
		Place:        persistent.Place{Node: node, Disk: r.Disk, Path: r.Path},
		Parameters:   s.parameters(),
		Kept:         persistent.Kept{Reason: persistent.ContainerFiles, Time: now},
		NamespaceUID: s.newUID(), // of no existing namespace
	}
	if sameNamespace {
		status.NamespaceUID = namespace.UID
	}
	claim := persistent.NewClaim(r.Namespace, r.ClaimName(), nil, *resource.NewQuantity(r.Size, resource.BinarySI))
	claim.UID = s.newUID() // of no existing PVC, so the volume is released
	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: persistent.DefaultClass}, ReclaimPolicy: new(corev1.PersistentVolumeReclaimDelete)}
	volume, err := strategy.Prepare(persistent.New(r.Disk, claim, class, status))
	if err != nil {
		return nil
	}
	changes := []command.Change{{Op: command.Create, Key: api.KeyOf(volume), Object: volume}}
	if sameNamespace {
		changes = append(changes, s.event(node, r, now))
	}
	return changes
}

// parameters returns those of a volume without reserved space, which is kept as long as one of the default StorageClass.
func (s *state) parameters() map[string]string {
	parameters := map[string]string{persistent.ThinParameter: "true"}
	class := journal.GetOrSkip[*storagev1.StorageClass](s.hub, "", persistent.DefaultClass)
	if class != nil && class.Provisioner == persistent.Provisioner && class.Parameters[volumepolicy.KeepDeleted] != "" {
		parameters[volumepolicy.KeepDeleted] = class.Parameters[volumepolicy.KeepDeleted]
	}
	return parameters
}

func (s *state) event(node string, r containerfiles.Record, now time.Time) command.Change {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: r.Namespace, Name: r.Pod, UID: r.PodUID}}
	message := fmt.Sprintf(`The changed files of container %s are kept on node %s: %q recovers them as a PVC`,
		r.Container, node, persistent.UndeleteCommand(r.Namespace, r.ClaimName()))
	return command.Event(p, reconcile.Lookup(s.hub), persistent.Provisioner, "", corev1.EventTypeWarning, "FilesKept", message, now)
}
