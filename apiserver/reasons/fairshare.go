package reasons

import (
	"slices"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/usage"
)

// fairShare selects at most limit of keys, preferring the first. If not all fit, a namespace gets more than half
// of the places only if no other namespace needs them. Cluster-scoped objects keep their places.
func fairShare(keys []api.Key, limit int) []api.Key {
	if len(keys) <= limit {
		return keys
	}
	var places usage.Ledger[string, int]
	var selected, deferred []api.Key
	for _, key := range keys {
		if key.Namespace == "" {
			places.Charge("", 1)
		} else if !places.TryAcquire(key.Namespace, 1, usage.Limit[int]{Pool: limit}) {
			deferred = append(deferred, key)
			continue
		}
		selected = append(selected, key)
	}
	return slices.Concat(selected, deferred)[:limit]
}
