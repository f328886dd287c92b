package notifications

import (
	"maps"
	"slices"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/annotations"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// dropMuted forgets the open incidents that c omits because they have been muted. A recovery message would be untrue.
func (d *destination) dropMuted(c check, seen sightings) {
	get := func(key api.Key) api.Object { return journal.LookupOrSkip[api.Object](c.replica, key) }
	muted := map[string]bool{} // by problem ID
	for _, i := range d.spec.Incidents {
		isReported := d.timersOf(i).lastSeen.Equal(c.now)
		crossesNamespaces := slices.ContainsFunc(i.Affected, func(o troupev1.Reference) bool { return o.Namespace != i.Object.Namespace })
		if i.Resolved == 0 && !isReported && !crossesNamespaces {
			_, muted[i.Problem] = annotations.MutedBy(get, api.Key(i.Object), i.Code)
		}
	}
	d.removeIncidents(func(i incident) bool { return muted[i.Problem] })
	// After an unmute, the old sighting would give the new incident the same ID.
	maps.DeleteFunc(seen, func(id string, _ sighting) bool { return muted[id] })
}
