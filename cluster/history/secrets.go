package history

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// hider puts marks in the place of what Secrets hold: the same for the same value
// in one file, so that a change can be told. The key of the marks is in this
// process alone, and another one for each file.
type hider struct{ key []byte }

func newHider() hider {
	h := hider{make([]byte, sha256.Size)}
	rand.Read(h.key) // never fails
	return h
}

const markSize = 8 // enough that no two of a file are the same

func (h hider) mark(value []byte) []byte {
	m := hmac.New(sha256.New, h.key)
	m.Write(value)
	return m.Sum(nil)[:markSize]
}

// value is what the history keeps of a record. Annotations of a Secret may hold all
// of it, as the last applied configuration does, and in forms that only their tools
// know.
func (h hider) value(r *journal.Record) ([]byte, error) {
	if r.Key.Resource != api.Secrets {
		return r.Value, nil
	}
	o, err := r.Object()
	if err != nil {
		return nil, err
	}
	s, ok := o.(*corev1.Secret)
	if !ok {
		return nil, fmt.Errorf("%s has unexpected type %T", r.Key, o)
	}
	kept := &corev1.Secret{TypeMeta: s.TypeMeta, ObjectMeta: *s.ObjectMeta.DeepCopy(), Immutable: s.Immutable, Type: s.Type, Data: make(map[string][]byte, len(s.Data))}
	for k, v := range s.Data {
		kept.Data[k] = h.mark(v)
	}
	for k, v := range kept.Annotations {
		kept.Annotations[k] = string(fmt.Appendf(nil, "%x", h.mark([]byte(v))))
	}
	return api.Encode(kept)
}

// NotKept is the annotation of a Secret as the history shows it. No object can have
// one of that name: it cannot be written back by mistake, without its values.
const NotKept = "the history does not keep values of Secrets"

// shown is a Secret without marks, as clients see it.
func (o *Object) shown() (*Object, error) {
	object, err := o.decode()
	if err != nil {
		return nil, err
	}
	s := object.(*corev1.Secret)
	for k := range s.Data {
		s.Data[k] = []byte{}
	}
	s.Annotations = map[string]string{NotKept: ""}
	value, err := api.Encode(s)
	return &Object{o.Key, o.Version, value}, err
}
