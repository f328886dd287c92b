package api

import (
	"iter"

	"google.golang.org/protobuf/encoding/protowire"
	"k8s.io/apimachinery/pkg/labels"
)

// Numbers of fields in Kubernetes' protobuf.
const (
	metadataLabels = 11
	objectSpec     = 2
	specSelector   = 2 // of a service
	entryKey       = 1
	entryValue     = 2
)

// Pairs is a map of texts as it stands in a value of [Encode]. Equal maps are equal bytes.
type Pairs []byte

// LabelsIn finds an object's labels without decoding it. What cannot be read has none.
func LabelsIn(value []byte) Pairs { return pairsIn(value, objectMetadata, metadataLabels) }

// SelectorIn is [LabelsIn] for the selector of a service.
func SelectorIn(value []byte) Pairs { return pairsIn(value, objectSpec, specSelector) }

func pairsIn(value []byte, part, field protowire.Number) Pairs {
	_, object, _, _ := OpenEnvelope(value)
	_, message, _, _ := cutField(object, part)
	from, to := 0, 0
	for at := 0; at < len(message); {
		number, _, n := protowire.ConsumeField(message[at:])
		if n < 0 || number > field { // they come in the order of their numbers
			break
		}
		if at += n; number < field {
			from = at
		}
		to = at
	}
	return message[from:to]
}

// All are its keys and their values.
func (p Pairs) All() iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		for rest := []byte(p); len(rest) > 0; {
			_, _, tag := protowire.ConsumeTag(rest)
			entry, n := protowire.ConsumeBytes(rest[max(tag, 0):])
			if tag < 0 || n < 0 {
				return
			}
			_, key, _, _ := cutField(entry, entryKey)
			_, value, _, _ := cutField(entry, entryValue)
			if rest = rest[tag+n:]; !yield(key, value) {
				return
			}
		}
	}
}

// Exact are the labels of which a selector allows one value.
func Exact(selector labels.Selector) map[string]string {
	all, _ := selector.Requirements()
	exact := map[string]string{}
	for _, r := range all {
		if value, ok := selector.RequiresExactMatch(r.Key()); ok {
			exact[r.Key()] = value
		}
	}
	return exact
}
