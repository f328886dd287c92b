package storage

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/apiserver/pkg/storage"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// withoutNewerObjects makes a deletecollection request with an Idempotency-Key safe to repeat. It
// removes the records that did not exist, or were not selected, when the first attempt listed the
// collection. The records of other requests are returned unchanged.
func (s *kindStorage) withoutNewerObjects(ctx context.Context, state *journal.State, records []*journal.Record, p *storage.SelectionPredicate) ([]*journal.Record, error) {
	i := idempotencyOf(ctx)
	info, ok := request.RequestInfoFrom(ctx)
	if i == nil || !ok || info.Verb != "deletecollection" {
		return records, nil
	}
	identity := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %q", userName(ctx), i.key, info.Path, p.Label, p.Field))
	firstListSeq := i.beginCollection(state, fmt.Sprintf("deletecollection/%x/", identity[:16]))
	if firstListSeq >= state.Seq() || len(records) == 0 {
		return records, nil
	}
	// This is a retry. Replay the changes since the first attempt to find the objects that began to match after it.
	cursor := s.store.hub.Subscribe(firstListSeq, func() {}, s.kind.GroupResource().String())
	defer cursor.Close()
	newer := map[api.Key]bool{}
	for more := true; more; {
		changes, _, err := cursor.Next(watchBatch)
		if err != nil {
			return nil, keyExpired(info.Verb, s.kind.Key(info.Namespace, ""))
		}
		for _, c := range changes {
			if c.New == nil {
				continue
			}
			wasSelected := false
			if c.Old != nil {
				if _, wasSelected, err = s.decodeAndMatch(c.Old, p); err != nil {
					return nil, err
				}
			}
			if !wasSelected {
				newer[c.New.Key] = true
			}
		}
		more = len(changes) >= watchBatch
	}
	return slices.DeleteFunc(slices.Clone(records), func(r *journal.Record) bool { return newer[r.Key] }), nil
}

// beginCollection returns the sequence number at which the request's first attempt listed the
// collection. The number follows prefix in the ID of each deletion, where any server can find it.
func (i *idempotency) beginCollection(state *journal.State, prefix string) uint64 {
	listed := state.Seq() // unless an earlier attempt left a command ID
	for id := range state.CommandIDs(prefix) {
		if _, err := fmt.Sscan(strings.TrimPrefix(id, prefix), &listed); err == nil {
			break
		}
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.collection = fmt.Sprintf("%s%d ", prefix, listed)
	return listed
}
