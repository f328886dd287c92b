package api

import (
	"iter"

	"google.golang.org/protobuf/encoding/protowire"
	"k8s.io/apimachinery/pkg/labels"
)

// Field numbers in Kubernetes' protobuf encoding.
const (
	metadataLabels = 11
	objectSpec     = 2
	specSelector   = 2 // of a service
	entryKey       = 1
	entryValue     = 2
)

// Pairs is a string map as encoded by [Encode]. Equal maps have equal bytes.
type Pairs []byte

// LabelsIn returns an encoded object's labels without decoding it. A malformed value has no labels.
func LabelsIn(value []byte) Pairs { return pairsIn(value, objectMetadata, metadataLabels) }

// SelectorIn is [LabelsIn] for the selector of a service.
func SelectorIn(value []byte) Pairs { return pairsIn(value, objectSpec, specSelector) }

// pairsIn returns the consecutive entries of a map field within a top-level part of an encoded object, such as its
// metadata.
func pairsIn(value []byte, part, field protowire.Number) Pairs {
	// On an error these return nil, which has no entries.
	_, object, _, _ := OpenEnvelope(value)
	_, message, _, _ := cutField(object, part)
	from, to := 0, 0
	for at := 0; at < len(message); {
		number, _, n := protowire.ConsumeField(message[at:])
		if n < 0 || number > field { // fields are encoded in ascending order
			break
		}
		at += n
		if number < field {
			from = at
		}
		to = at
	}
	return message[from:to]
}

// All iterates over the keys and values.
func (p Pairs) All() iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		for rest := []byte(p); len(rest) > 0; {
			_, _, tagSize := protowire.ConsumeTag(rest)
			if tagSize < 0 {
				return
			}
			entry, entrySize := protowire.ConsumeBytes(rest[tagSize:])
			if entrySize < 0 {
				return
			}
			_, key, _, _ := cutField(entry, entryKey)
			_, value, _, _ := cutField(entry, entryValue)
			rest = rest[tagSize+entrySize:]
			if !yield(key, value) {
				return
			}
		}
	}
}

// Exact returns the labels for which selector requires exactly one value.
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
