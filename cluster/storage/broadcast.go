package storage

import (
	"bytes"
	"io"
	"sync"
	"weak"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/storage"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// broadcast is an object that all its watchers share. It is converted once, and encoded once per requested
// encoding.
type broadcast struct {
	runtime.Object
	record *journal.Record // the stored version that Object was converted from

	mu        sync.Mutex
	encodings []*encoding
}

var _ runtime.CacheableObject = (*broadcast)(nil)

type encoding struct {
	id    runtime.Identifier
	once  sync.Once
	bytes bytes.Buffer
	err   error
}

// GetObject implements [runtime.CacheableObject].
func (s *broadcast) GetObject() runtime.Object { return s.DeepCopyObject() }

// CacheEncode implements [runtime.CacheableObject].
func (s *broadcast) CacheEncode(id runtime.Identifier, encode func(runtime.Object, io.Writer) error, w io.Writer) error {
	f := s.encodingFor(id)
	f.once.Do(func() { f.err = encode(s.GetObject(), &f.bytes) })
	if f.err != nil {
		return f.err
	}
	_, err := w.Write(f.bytes.Bytes())
	return err
}

func (s *broadcast) encodingFor(id runtime.Identifier) *encoding {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.encodings {
		if f.id == id {
			return f
		}
	}
	s.encodings = append(s.encodings, &encoding{id: id})
	return s.encodings[len(s.encodings)-1]
}

// broadcastCache holds the broadcasts of recent changes. Its weak pointers keep none alive that no watcher
// uses.
type broadcastCache struct {
	mu  sync.Mutex
	all map[uint16]weak.Pointer[broadcast] // by sequence number modulo broadcastCacheSize
}

const broadcastCacheSize = 4096

// broadcastOf returns the shared object for a record.
func (s *kindStorage) broadcastOf(r *journal.Record) (*broadcast, error) {
	s.broadcasts.mu.Lock()
	defer s.broadcasts.mu.Unlock()
	slot := uint16(r.Seq % broadcastCacheSize)
	if found := s.broadcasts.all[slot].Value(); found != nil && found.record == r {
		return found, nil
	}
	in, _, err := s.decodeAndMatch(r, &storage.Everything)
	if err != nil {
		return nil, err
	}
	if s.broadcasts.all == nil {
		s.broadcasts.all = map[uint16]weak.Pointer[broadcast]{}
	}
	made := &broadcast{Object: in, record: r}
	s.broadcasts.all[slot] = weak.Make(made)
	return made, nil
}

// matchForWatch is like decodeAndMatch, but shares the object among watchers. The exceptions are custom
// resources, whose conversion may call a webhook, and Services, PVCs and Leases, which are modified on read.
func (s *kindStorage) matchForWatch(r *journal.Record, p *storage.SelectionPredicate) (runtime.Object, bool, error) {
	if _, plain := s.conversion.(builtIn); !plain || modifiedOnRead(r.Key.Resource) {
		return s.decodeAndMatch(r, p)
	}
	o, err := s.broadcastOf(r)
	if err != nil {
		return nil, false, err
	}
	if p.Label != nil && !p.Label.Matches(labels.Set(o.Object.(metav1.Object).GetLabels())) {
		return nil, false, nil
	}
	ok, err := p.Matches(o.Object)
	if err != nil {
		return nil, false, storage.NewInternalError(err)
	}
	return o, ok, nil
}
