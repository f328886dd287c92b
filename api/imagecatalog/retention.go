package imagecatalog

import (
	"cmp"
	"slices"
)

// This file decides what outlasts garbage collection. A pushed image may exist nowhere else, and a registry may have an
// older or a third party's image under its name. A loaded image comes from an archive, and usually from that registry.

// isPushedTag reports whether e is a tag that a user has pushed. A name with a digest means the same image everywhere.
func (e Entry) isPushedTag() bool { return !e.ViaLoad && !e.Replaced }

// Newest returns a function that reports whether an entry of c is the newest pushed image of its repository and
// architecture. Servers never collect such an image. Pushes within one second all count as the newest.
func (c Catalog) Newest() func(Entry) bool {
	type series struct{ repository, arch string }
	counts := func(e Entry) bool { return e.isPushedTag() && !e.Collected }
	lastPush := map[series]int64{}
	for _, e := range c.Images {
		if counts(e) {
			key := series{e.repository(), e.Arch}
			lastPush[key] = max(lastPush[key], e.Loaded)
		}
	}
	return func(e Entry) bool { return counts(e) && e.Loaded == lastPush[series{e.repository(), e.Arch}] }
}

// Expired returns c after the last copies of the entries are gone. A pushed tag stays as Collected, and any other
// name is dropped. An entry that has changed since is left alone.
func (c Catalog) Expired(gone []Entry) Catalog {
	c = c.Without(func(e Entry) bool { return !e.isPushedTag() && slices.Contains(gone, e) })
	for i, e := range c.Images { // Without has copied them
		if slices.Contains(gone, e) {
			c.Images[i].Collected = true
		}
	}
	return c
}

// compareDisplacement orders entries as a full catalog drops them.
func compareDisplacement(a, b Entry) int {
	switch {
	case a.Collected == b.Collected:
		return cmp.Compare(a.Loaded, b.Loaded)
	case a.Collected:
		return -1
	}
	return 1
}
