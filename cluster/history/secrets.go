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

// redactor replaces a Secret's values with keyed digests. Equal values in one file have equal digests, so
// changes stay visible. Each file has its own key, which exists only in memory.
type redactor struct{ key []byte }

func newRedactor() redactor {
	h := redactor{make([]byte, sha256.Size)}
	rand.Read(h.key) // never fails
	return h
}

const digestSize = 8 // enough to avoid collisions within a file

func (h redactor) digest(value []byte) []byte {
	m := hmac.New(sha256.New, h.key)
	m.Write(value)
	return m.Sum(nil)[:digestSize]
}

// value returns the bytes to store for r. A Secret's annotations are redacted too: they can hold its data in
// any format, as the last applied configuration does.
func (h redactor) value(r *journal.Record) ([]byte, error) {
	if r.Key.Resource != api.Secrets {
		return r.Value, nil
	}
	object, err := r.Peek() // most Secrets have no other reader
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", r.Key, err)
	}
	s := object.(*corev1.Secret)
	kept := &corev1.Secret{TypeMeta: s.TypeMeta, ObjectMeta: *s.ObjectMeta.DeepCopy(), Immutable: s.Immutable, Type: s.Type, Data: make(map[string][]byte, len(s.Data))}
	for k, v := range s.Data {
		kept.Data[k] = h.digest(v)
	}
	for k, v := range kept.Annotations {
		kept.Annotations[k] = string(fmt.Appendf(nil, "%x", h.digest([]byte(v))))
	}
	return api.Encode(kept)
}

// NotKept is the annotation on Secrets from the history. It is not a valid annotation name, so a Secret
// without its values cannot be applied by mistake.
const NotKept = "the history does not keep values of Secrets"

// withoutDigests returns a Secret as clients see it, with empty values.
func (o *Object) withoutDigests() (*Object, error) {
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
