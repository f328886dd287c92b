package storage

import (
	"context"
	"reflect"
	"sort"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/storage"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// nodeNameField is the only field selector that has an index, and only for pods. ResourceSlices have the field too.
const nodeNameField = "spec.nodeName"

// GetList implements [storage.Interface].
func (s *kindStorage) GetList(ctx context.Context, path string, opts storage.ListOptions, list runtime.Object) error {
	namespace, name, err := s.parsePath(path)
	if err != nil {
		return err
	}
	prefix := s.root() + "/"
	// state is nil unless the client reads a past time, as with "troupe get --at".
	state, err := s.pastState(ctx, namespace, name)
	if err != nil {
		return err
	}
	var p page
	if state != nil {
		opts.Predicate.Limit = 0 // each page would have to reconstruct the past state
		p = page{state: state, seq: state.Seq()}
	} else if p, err = s.locatePage(ctx, prefix, namespace, opts); err != nil {
		return err
	}
	items, err := meta.GetItemsPtr(list)
	if err != nil {
		return storage.NewInternalError(err)
	}
	itemSlice := reflect.ValueOf(items).Elem()
	itemSlice.Set(reflect.MakeSlice(itemSlice.Type(), 0, 0))

	records := s.candidateRecords(p.state, namespace, name, opts.Predicate)
	if p.seq < p.state.Seq() {
		if records, err = s.rewind(records, s.kind.Key(namespace, name), p.seq); err != nil {
			return p.expired(prefix)
		}
	}
	// A retried deletecollection request must not delete objects that appeared after its first attempt. Other
	// requests keep all candidates.
	if records, err = s.withoutNewerObjects(ctx, p.state, records, &opts.Predicate); err != nil {
		return err
	}
	if p.after != "" {
		first := sort.Search(len(records), func(i int) bool { return s.position(records[i].Key) > p.after })
		records = records[first:]
	}
	verbatim, _ := ctx.Value(verbatimKey{s.kind}).(*Verbatim) // if set, it receives the undecoded records
	selectsAll := opts.Predicate.Empty()
	if selectsAll && verbatim == nil {
		itemSlice.Grow(pageSize(len(records), opts.Predicate.Limit))
	}
	var taken int64
	var token string
	var remaining *int64
	for i, r := range records {
		var in runtime.Object
		if verbatim == nil || !selectsAll {
			var matches bool
			if in, matches, err = s.decodeAndMatch(r, &opts.Predicate); err != nil {
				return err
			}
			if !matches {
				continue
			}
		}
		if limit := opts.Predicate.Limit; limit > 0 && taken == limit {
			// The page is full. As with etcd, a key followed by a zero byte means "continue after this key".
			nextKey := prefix + s.position(records[i-1].Key) + "\x00"
			token, err = storage.EncodeContinue(nextKey, prefix, int64(p.seq))
			if err != nil {
				return storage.NewInternalError(err)
			}
			if selectsAll {
				remaining = new(int64(len(records) - i))
			}
			if p.seq == p.state.Seq() {
				s.store.pins.hold(p.state) // the next page reads the same state
			}
			break
		}
		taken++
		if verbatim != nil {
			verbatim.Records = append(verbatim.Records, r)
		} else {
			itemSlice.Set(reflect.Append(itemSlice, reflect.ValueOf(in).Elem()))
		}
	}
	return s.Versioner().UpdateList(list, p.seq, token, remaining)
}

// pageSize returns how many of total items fit on a page. A limit of 0 or less means no limit.
func pageSize(total int, limit int64) int {
	if limit > 0 && limit < int64(total) {
		return int(limit)
	}
	return total
}

// position returns an object's sort key, as stored in a continue token. The separator is a tab, which sorts
// before every byte of a namespace. The name comes last, so it may contain anything.
func (s *kindStorage) position(k api.Key) string {
	if s.kind.Namespaced {
		return k.Namespace + "\t" + k.Name
	}
	return k.Name
}

// candidateRecords returns the candidates for a list, from the most selective index.
func (s *kindStorage) candidateRecords(state *journal.State, namespace, name string, p storage.SelectionPredicate) []*journal.Record {
	resource := s.kind.GroupResource().String()
	if name != "" {
		if r, ok := state.Get(s.kind.Key(namespace, name)); ok {
			return []*journal.Record{r}
		}
		return nil
	}
	if resource == "pods" && p.Field != nil {
		if node, ok := p.Field.RequiresExactMatch(nodeNameField); ok && node != "" {
			var in []*journal.Record
			for _, r := range state.Index(api.OnNode(node), resource) {
				if namespace == "" || r.Key.Namespace == namespace {
					in = append(in, r)
				}
			}
			return in
		}
	}
	if resource == "pods" && p.Label != nil {
		return state.Labelled(namespace, api.Exact(p.Label))
	}
	return state.List(resource, namespace)
}

// decodeAndMatch returns a record's object in its internal version, and whether p matches it. It checks labels
// first, because they need no conversion.
func (s *kindStorage) decodeAndMatch(r *journal.Record, p *storage.SelectionPredicate) (runtime.Object, bool, error) {
	read := r.Object
	if p.Empty() {
		read = r.Peek // not worth caching: decoding costs less than sending
	}
	o, err := read()
	if err != nil {
		return nil, false, storage.NewCorruptObjError(r.Key.String(), err)
	}
	// The renewals of a node's Lease are not stored, so withRenewal derives renewTime from the node's heartbeats.
	return s.convertAndMatch(s.store.withRenewal(r, o), p)
}

func (s *kindStorage) convertAndMatch(o api.Object, p *storage.SelectionPredicate) (runtime.Object, bool, error) {
	if p.Label != nil && !p.Label.Matches(labels.Set(o.GetLabels())) {
		return nil, false, nil
	}
	in := s.new()
	if err := s.internal(o, in); err != nil {
		return nil, false, err
	}
	ok, err := p.Matches(in)
	if err != nil {
		return nil, false, storage.NewInternalError(err)
	}
	return in, ok, nil
}
