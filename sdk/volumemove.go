package sdk

import (
	"context"
	"errors"
	"slices"
	"sync"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/persistent"
)

// MoveOptions are the options of [Client.MoveVolume].
type MoveOptions struct {
	// Node is the destination. It is required.
	Node string
	// OnResult, if not nil, receives each PVC's result as soon as it is known. Calls do not overlap.
	OnResult func(*VolumeResult)
}

// MoveVolume moves the data of a PersistentVolumeClaim to another node. That node fetches the pod's
// images and receives the data while the pod runs. Then the pod is deleted,
// the remaining changes are copied, and the pod's controller re-creates it on the new node.
// MoveVolume does not wait for that pod.
//
// The pod's other PVCs move too. There is one result for each PVC that moved, in order of
// completion, even if the error reports that another one did not. The user needs the permissions
// of [Client.BackUpVolume], and must be able to list the namespace's pods. Other PVCs that the
// user may not read stay where they are.
func (c *Client) MoveVolume(ctx context.Context, namespace, claim string, o MoveOptions) ([]*VolumeResult, error) {
	if o.Node == "" {
		return nil, badRequestf("move PVC %s: specify the destination node", claim)
	}
	return c.runForVolumeGroup(ctx, namespace, claim, persistent.Request{Verb: persistent.Move, Node: o.Node}, o.OnResult)
}

// FailoverOptions are the options of [Client.FailOverVolume].
type FailoverOptions struct {
	// Force fails over even if the PVC's node is reachable, or its pod cannot run on the standby node.
	Force bool
	// OnResult is as in [MoveOptions].
	OnResult func(*VolumeResult)
}

// FailOverVolume switches a PersistentVolumeClaim whose node is lost to its standby copy. Writes
// made after the last copy are missing. Results and permissions are as for [Client.MoveVolume].
func (c *Client) FailOverVolume(ctx context.Context, namespace, claim string, o FailoverOptions) ([]*VolumeResult, error) {
	return c.runForVolumeGroup(ctx, namespace, claim, persistent.Request{Verb: persistent.FailOver, Force: o.Force}, o.OnResult)
}

// runForVolumeGroup runs r concurrently on all volumes that must stay on one node with the PVC.
func (c *Client) runForVolumeGroup(ctx context.Context, namespace, claim string, r persistent.Request, onResult func(*VolumeResult)) (results []*VolumeResult, err error) {
	group, err := c.volumeGroup(ctx, namespace, claim)
	if err != nil {
		return nil, err
	}
	var wg sync.WaitGroup
	var mu sync.Mutex
	for _, volume := range group {
		wg.Go(func() {
			result, failure := c.runVolumeRequest(ctx, volume.PersistentVolume, r)
			mu.Lock()
			defer mu.Unlock()
			err = errors.Join(err, failure)
			if failure == nil {
				results = append(results, result)
				if onResult != nil {
					onResult(result)
				}
			}
		})
	}
	wg.Wait()
	return results, err
}

// volumeGroup returns a PVC's volume, and the volumes on its node that a pod mounts together with
// it, transitively.
func (c *Client) volumeGroup(ctx context.Context, namespace, claim string) ([]managedVolume, error) {
	first, err := c.volumeOf(ctx, namespace, claim)
	if err != nil {
		return nil, err
	}
	mountedWith, err := c.claimsMountedTogether(ctx, namespace)
	if err != nil {
		return nil, err
	}
	group := []managedVolume{first}
	seen := map[string]bool{claim: true}
	for i := 0; i < len(group); i++ { // group grows during the loop
		for _, name := range mountedWith[group[i].Spec.ClaimRef.Name] {
			if seen[name] {
				continue
			}
			seen[name] = true
			switch other, err := c.volumeOf(ctx, namespace, name); {
			case errors.Is(err, ErrNotFound), errors.Is(err, ErrVolumeNotManaged), errors.Is(err, ErrForbidden):
				// Such a PVC stays where it is.
			case err != nil: // moving only a part would leave the pod unschedulable
				return nil, err
			case other.status.Node == first.status.Node:
				group = append(group, other)
			}
		}
	}
	return group, nil
}

// claimsMountedTogether maps each PVC to all PVCs of the active pods and the Deployments that use
// it. The PVCs of ephemeral volumes appear only as keys, because they are deleted with their pod.
func (c *Client) claimsMountedTogether(ctx context.Context, namespace string) (map[string][]string, error) {
	together := map[string][]string{}
	add := func(pod string, volumes []corev1.Volume) {
		var claims, ephemeral []string
		for _, volume := range volumes {
			if volume.PersistentVolumeClaim != nil {
				claims = append(claims, volume.PersistentVolumeClaim.ClaimName)
			} else if volume.Ephemeral != nil && pod != "" {
				ephemeral = append(ephemeral, pod+"-"+volume.Name)
			}
		}
		for _, claim := range slices.Concat(claims, ephemeral) {
			together[claim] = append(together[claim], claims...)
		}
	}
	active := metav1.ListOptions{FieldSelector: "status.phase!=Succeeded,status.phase!=Failed"}
	for pod, err := range For[*corev1.Pod](c).Namespace(namespace).All(ctx, active) {
		if err != nil {
			return nil, err
		}
		add(pod.Name, pod.Spec.Volumes)
	}
	// A Deployment that has no pods now could not start with its volumes on different nodes.
	for deployment, err := range For[*appsv1.Deployment](c).Namespace(namespace).All(ctx, metav1.ListOptions{}) {
		switch {
		case errors.Is(err, ErrForbidden): // a move does not require this permission
			return together, nil
		case err != nil:
			return nil, err
		}
		add("", deployment.Spec.Template.Spec.Volumes)
	}
	return together, nil
}
