package clusterimages

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/troupe-sh/troupe/actors/node/imagecopies"
	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/runtime/layers"
)

// Sync reconciles this node's copies of cluster images with the catalog: it takes an inventory of both, applies the
// changes that plan returns for it, and returns the inventory. If only is given, it rereads just those images'
// copies and takes the others from the last inventory.
//
// A replica can be stale, for example after a restart without quorum. A server therefore verifies
// its replica and plans again, and a worker node has a server confirm each removal.
func (s *Service) Sync(ctx context.Context, plan func(imagecopies.Inventory) imagecopies.Changes, only ...imagecatalog.Entry) (imagecopies.Inventory, error) {
	inventory, err := s.inventory(ctx, only)
	if err != nil {
		return inventory, err
	}
	changes := plan(inventory)
	affected := slices.Concat(entriesOf(changes.Mark), entriesOf(changes.Remove), changes.Publish)
	names := namesOf(affected)
	if len(names) == 0 {
		return inventory, nil
	}
	unlock, err := s.nameLocks.lock(ctx, names...)
	defer unlock()
	if err == nil && s.config.Server {
		err = s.awaitCurrentReplica(ctx)
	}
	if err == nil {
		inventory, err = s.inventory(ctx, affected)
	}
	if err != nil {
		return inventory, err
	}
	// Plan again, for only the locked copies. Whatever has changed another name also starts another pass.
	isAffected := copyOfAny(affected)
	locked := inventory
	locked.Copies = slices.DeleteFunc(slices.Clone(inventory.Copies), func(c imagecatalog.Copy) bool { return !isAffected(c) })
	err = s.apply(ctx, plan(locked), inventory.Mark)
	inventory.Catalog, inventory.Mark = s.readCatalog()
	return inventory, err
}

func (s *Service) inventory(ctx context.Context, only []imagecatalog.Entry) (v imagecopies.Inventory, err error) {
	// A witness is a server that runs no pods. Unlike other servers, it downloads no copies.
	v.Server = s.config.Server && !s.isWitness(s.config.Node)
	v.SingleNode = s.singleNode()
	v.Catalog, v.Mark = s.readCatalog()
	s.copiesMu.Lock()
	defer s.copiesMu.Unlock()
	if v.Copies, err = s.config.Store.Copies(ctx, only...); err != nil {
		return v, err
	}
	if len(only) > 0 {
		notReread := slices.DeleteFunc(slices.Clone(s.copies), copyOfAny(only))
		v.Copies = append(notReread, v.Copies...)
	}
	s.copies = v.Copies
	return v, nil
}

// copyOfAny returns a function that reports whether a copy has the name and architecture of an entry.
func copyOfAny(entries []imagecatalog.Entry) func(imagecatalog.Copy) bool {
	sorted := imagecatalog.Catalog{}.With(entries...)
	return func(c imagecatalog.Copy) bool {
		_, ok := sorted.Get(c.Name, c.Arch)
		return ok
	}
}

// apply labels copies with mark, which identifies the current catalog, deletes copies, and publishes local images.
// A node deletes a copy only after the catalog of the copy's mark has dropped its name. A restore from a snapshot
// changes the mark, so nodes keep the images that the restored catalog lacks.
func (s *Service) apply(ctx context.Context, changes imagecopies.Changes, mark string) (err error) {
	if !s.config.Server && len(changes.Remove) > 0 {
		changes.Remove, err = s.confirmRemoved(ctx, changes.Remove, mark)
	}
	for _, c := range changes.Mark {
		err = errors.Join(err, s.config.Store.MarkCopy(ctx, imagecatalog.Copy{Entry: c.Entry, Mark: mark}))
	}
	for _, c := range changes.Remove {
		err = errors.Join(err, s.config.Store.RemoveCopy(ctx, c))
	}
	if len(changes.Publish) == 0 {
		return err
	}
	if publishErr := s.publishAndMark(ctx, changes.Publish); publishErr != nil {
		return errors.Join(err, publishErr)
	}
	for _, e := range changes.Publish {
		s.config.Log.Info(`converted a loaded image to a cluster image; "troupe image rm" removes it`, "image", e.Name, "id", e.ID)
	}
	return err
}

// confirmRemoved returns those of the copies that a server's current catalog has dropped. It also
// returns an error unless that is all of them, so that the pass is repeated.
func (s *Service) confirmRemoved(ctx context.Context, copies []imagecatalog.Copy, mark string) (confirmed []imagecatalog.Copy, err error) {
	for node, transport := range s.config.Servers() {
		statuses, err := requestStatus(ctx, node, transport, statusRequest{Images: entriesOf(copies), Mark: mark})
		if err != nil {
			continue
		}
		var unconfirmed []imagecatalog.Copy
		for i, c := range copies {
			if statuses[i].Removed {
				confirmed = append(confirmed, c)
			} else {
				unconfirmed = append(unconfirmed, c)
			}
		}
		copies = unconfirmed // for the next server
		if len(copies) == 0 {
			return confirmed, nil
		}
	}
	return confirmed, errors.New("no server has confirmed the removal of the cluster image " + copies[0].Name)
}

// Expire applies [imagecatalog.Catalog.Expired] to those of the entries of which no node has a copy. It changes none
// unless every node has responded. An entry that is in use stays: the registry's image of that name may be a third
// party's.
func (s *Service) Expire(ctx context.Context, entries []imagecatalog.Entry) error {
	servers := s.config.Servers()
	entries = absentFrom(ctx, servers, entries)
	if len(entries) == 0 {
		return nil
	}
	if err := s.awaitCurrentReplica(ctx); err != nil {
		return err
	}
	inUse, err := s.inUseFunc()
	if err != nil {
		return err
	}
	entries = slices.DeleteFunc(slices.Clone(entries), inUse)
	workers := s.config.Workers()
	// A node that cannot be queried may have a copy.
	for _, r := range s.config.Hub().List("nodes", "") {
		if node := r.Key.Name; node != s.config.Node && servers[node] == nil && workers[node] == nil {
			return nil
		}
	}
	entries = absentFrom(ctx, workers, entries)
	// Query the servers again, because a worker node may delete its copy once a server has one.
	entries = absentFrom(ctx, servers, entries)
	local, err := s.localStatus(ctx, statusRequest{Images: entries})
	if err != nil {
		return err
	}
	entries = onlyAbsent(entries, local)
	if len(entries) == 0 {
		return nil
	}
	err = s.updateCatalog(ctx, func(c imagecatalog.Catalog) imagecatalog.Catalog { return c.Expired(entries) })
	if err == nil {
		s.config.Log.Info("no node has a copy of these cluster images any more", "images", namesOf(entries))
	}
	return err
}

// absentFrom returns those of the entries that each of the nodes reports as absent.
func absentFrom(ctx context.Context, nodes layers.Nodes, entries []imagecatalog.Entry) []imagecatalog.Entry {
	for _, node := range slices.Sorted(maps.Keys(nodes)) {
		if len(entries) == 0 {
			break
		}
		statuses, err := requestStatus(ctx, node, nodes[node], statusRequest{Images: entries})
		if err != nil {
			return nil
		}
		entries = onlyAbsent(entries, statuses)
	}
	return entries
}

func onlyAbsent(entries []imagecatalog.Entry, statuses []imageStatus) (absent []imagecatalog.Entry) {
	for i, e := range entries {
		if statuses[i].Absent {
			absent = append(absent, e)
		}
	}
	return absent
}
