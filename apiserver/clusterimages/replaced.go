package clusterimages

import (
	"context"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/rollouts"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// keepReplaced is called before next takes over its tag. If a rollback or a reference by digest
// needs the tag's current image, that image is listed under its digest. A failure does not stop
// the caller, who may be replacing an image of which no node has a copy.
func (s *Service) keepReplaced(ctx context.Context, next imagecatalog.Entry, by publisher) {
	catalog, _ := s.readCatalog()
	old, listed := catalog.Get(next.Name, next.Arch)
	sameImage := old.Manifest == next.Manifest
	untagged := strings.Contains(old.Name, "@")
	hasImage := listed && !old.Collected
	if !s.config.Server || !hasImage || sameImage || untagged {
		return
	}
	if err := s.keepIfUsed(ctx, old.Untagged(), by); err != nil {
		s.config.Log.Warn("cannot keep a replaced cluster image for rollbacks", "image", old.Digested(), "error", err)
	}
}

// keepIfUsed adds e to the catalog if a workload or a rollback needs it, after fetching any blobs that this node
// lacks. It then drops the replaced images that are no longer in use, so that they do not pile up. It drops
// only the publisher's own images.
func (s *Service) keepIfUsed(ctx context.Context, e imagecatalog.Entry, by publisher) error {
	inUse, err := s.inUseFunc()
	if err != nil || !inUse(e) {
		return err
	}
	if err := s.awaitCurrentReplica(ctx); err != nil {
		return err
	}
	publish := func() error { return s.publishAndName(ctx, []imagecatalog.Entry{e}, by) }
	if err := s.config.Store.ReplicateCopy(ctx, e, s.peerGroups(), publish); err != nil {
		return err
	}
	return s.updateCatalog(ctx, func(c imagecatalog.Catalog) imagecatalog.Catalog {
		inUse, err := s.inUseFunc() // as of the replica that c is from
		return c.Without(func(other imagecatalog.Entry) bool {
			usageKnown := err == nil
			ownAndReplaced := other.Replaced && by.owns(other)
			return usageKnown && ownAndReplaced && !inUse(other)
		})
	})
}

// rollbackImages returns the IDs of the images that automatic rollbacks would return to.
func rollbackImages(state *journal.State) (map[string]bool, error) {
	ids := map[string]bool{}
	for _, r := range state.List(api.Secrets, metav1.NamespaceSystem) {
		if !strings.HasPrefix(r.Key.Name, rollouts.RecordPrefix) {
			continue
		}
		secret, err := journal.Decode[*corev1.Secret](r)
		if err != nil {
			return nil, err
		}
		for id := range strings.FieldsSeq(string(secret.Data[rollouts.ImagesField])) {
			ids[id] = true
		}
	}
	return ids, nil
}
