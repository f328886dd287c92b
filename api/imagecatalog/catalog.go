// Package imagecatalog defines the catalog of cluster images: the images that an administrator
// has pushed or loaded, and that nodes fetch from each other instead of from a registry.
//
// The catalog maps names to digests. It is stored as one ClusterImage object per entry, with a copy
// in an annotation of the namespace kube-system. While a node is too old for the objects, the
// annotation is the catalog itself; see [Catalog.CopyOf]. Both are part of every node's watch stream, and
// neither worker nodes nor API clients can write them. A node therefore learns each digest from the
// control plane, and verifies what other nodes send it.
package imagecatalog

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"sort"
	"strings"

	"github.com/opencontainers/go-digest"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/troupev1"
)

// Annotation holds the encoded [Catalog].
const Annotation = "troupe.sh/cluster-images"

// Holder is the object that has the [Annotation].
var Holder = api.Key{Resource: "namespaces", Name: metav1.NamespaceSystem}

const (
	// MaxObjects limits the entries of a catalog in objects. Every node holds them in memory.
	MaxObjects = 5000
	// MaxEntries limits the entries in the annotation.
	MaxEntries = 500
	// maxBytes leaves part of an object's 256 KiB of annotations to others.
	maxBytes = 200 << 10
	// maxIDLength is the space that a catalog without an ID reserves for one.
	maxIDLength = 32
)

// ErrFull means that the catalog, or the annotation, cannot take another entry.
var ErrFull = fmt.Errorf(`the cluster has reached its limit of %d pushed and loaded image names (%d names or %d KiB until every node is upgraded): `+
	`list them with "troupe image ls --cluster", and remove unused ones with "troupe image rm"`, MaxObjects, MaxEntries, maxBytes>>10)

// Entry is the image that a name refers to on the nodes of one architecture.
type Entry struct {
	Name         string        `json:"name"` // normalized: docker.io/library/web:1
	Arch         string        `json:"arch"`
	ID           digest.Digest `json:"id"` // of the configuration
	Manifest     digest.Digest `json:"manifest"`
	ManifestSize int64         `json:"manifestSize"`
	Index        digest.Digest `json:"index,omitempty"` // of the index that listed Manifest in a loaded archive
	Size         int64         `json:"size"`            // of the configuration and the layers
	Loaded       int64         `json:"loaded"`          // Unix time
	// Replaced marks an image whose tag was pushed again. It stays under its digest while it is in use.
	Replaced bool `json:"replaced,omitempty"`
	// ViaLoad marks an image that was loaded instead of pushed. An agent that drops the field only keeps more.
	ViaLoad bool `json:"viaLoad,omitempty"`
	// Collected marks a pushed image of which no node has a copy. The entry keeps pods from pulling a registry's
	// image of that name.
	Collected bool `json:"collected,omitempty"`
}

// Untagged returns the entry that keeps e's image after its tag has moved to another image.
func (e Entry) Untagged() Entry {
	e.Name, e.Replaced = e.Digested(), true
	return e
}

// Digested returns the entry's name with the manifest digest in place of the tag.
func (e Entry) Digested() string { return e.withDigest(e.Manifest) }

// References returns the normalized image references that refer to e.
func (e Entry) References() []string {
	if e.Index == "" {
		return []string{e.Name, e.Digested()}
	}
	return []string{e.Name, e.Digested(), e.withDigest(e.Index)}
}

func (e Entry) withDigest(d digest.Digest) string { return e.repository() + "@" + d.String() }

// repository returns the entry's name without its tag or digest.
func (e Entry) repository() string {
	repository, _, _ := strings.Cut(e.Name, "@")
	if i := strings.LastIndex(repository, ":"); i > strings.LastIndex(repository, "/") { // a tag, not a registry's port
		repository = repository[:i]
	}
	return repository
}

// Matches reports whether a normalized image reference refers to e, by tag or by digest.
func (e Entry) Matches(reference string) bool {
	return reference == e.Name || strings.Contains(reference, "@") && slices.Contains(e.References(), reference)
}

// Catalog lists the cluster images. Its methods do not modify it.
type Catalog struct {
	// ID is random and set with the first entry. It tells a catalog from which an entry was
	// removed from one that was lost and started again.
	ID     string  `json:"id"`
	Images []Entry `json:"images"` // sorted by name and architecture
	// CopyOf is the catalog's ID if the objects are authoritative and the annotation is their copy.
	// An older agent drops this field when it writes the annotation, and so makes it authoritative.
	CopyOf string `json:"copyOf,omitempty"`
}

// InObjects reports whether the catalog is stored in ClusterImage objects.
func (c Catalog) InObjects() bool { return c.CopyOf != "" }

// Parse decodes the value of the [Annotation]. An empty value is an empty catalog.
func Parse(value string) (Catalog, error) {
	var c Catalog
	if value == "" {
		return c, nil
	}
	err := json.Unmarshal([]byte(value), &c)
	for _, e := range c.Images {
		if errs := troupev1.ClusterImageSpec(e).Validate(nil); err == nil && len(errs) > 0 {
			err = errs[0]
		}
	}
	if err != nil {
		return Catalog{}, fmt.Errorf(`the annotation %[1]s of the namespace kube-system is invalid: %[2]w; `+
			`remove it with "troupe annotate namespace kube-system %[1]s-" and push the images again`, Annotation, err)
	}
	slices.SortFunc(c.Images, compareNameAndArch)
	return c, nil
}

// Encode returns the value of the [Annotation], or [ErrFull].
func (c Catalog) Encode() (string, error) {
	value, err := json.Marshal(c)
	limit := maxBytes
	if c.InObjects() { // a full annotation still fits as a copy
		limit += len(`,"copyOf":""`) + len(c.CopyOf)
	}
	if len(c.Images) > MaxEntries || len(value) > limit {
		return "", ErrFull
	}
	return string(value), err
}

// Fits reports whether c is within the limits.
func (c Catalog) Fits() bool {
	if c.InObjects() {
		return len(c.Images) <= MaxObjects
	}
	c.ID = cmp.Or(c.ID, strings.Repeat("x", maxIDLength))
	_, err := c.Encode()
	return err == nil
}

// Fitting returns the longest prefix of entries that c can take.
func (c Catalog) Fitting(entries []Entry) []Entry {
	firstExcess := sort.Search(len(entries), func(i int) bool { return !c.With(entries[:i+1]...).Fits() })
	return entries[:firstExcess]
}

// Trimmed returns c without as many of its expendable entries as it takes to satisfy fits: first the collected
// ones, and then the oldest. If all of them are not enough, the result does not fit either.
func (c Catalog) Trimmed(fits func(Catalog) bool, expendable func(Entry) bool) Catalog {
	oldest := c.Without(func(e Entry) bool { return !expendable(e) }).Images
	slices.SortStableFunc(oldest, compareDisplacement)
	rank := make(map[Entry]int, len(oldest)) // 1 for the oldest; 0 for an entry that must stay
	for i, e := range oldest {
		rank[e] = i + 1
	}
	without := func(n int) Catalog {
		return c.Without(func(e Entry) bool { return rank[e] > 0 && rank[e] <= n })
	}
	toDrop := sort.Search(len(oldest), func(n int) bool { return fits(without(n)) })
	return without(toDrop)
}

func compareNameAndArch(a, b Entry) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Arch, b.Arch))
}

// Get returns the entry with exactly that name and architecture.
func (c Catalog) Get(name, arch string) (Entry, bool) {
	i, found := slices.BinarySearchFunc(c.Images, Entry{Name: name, Arch: arch}, compareNameAndArch)
	if !found {
		return Entry{}, false
	}
	return c.Images[i], true
}

// With returns c with the entries added. Each replaces an entry of its name and architecture.
func (c Catalog) With(entries ...Entry) Catalog {
	c.Images = slices.Grow(slices.Clip(c.Images), len(entries)) // copies c.Images if there are entries
	for _, e := range slices.SortedStableFunc(slices.Values(entries), compareNameAndArch) {
		if i, found := slices.BinarySearchFunc(c.Images, e, compareNameAndArch); found {
			c.Images[i] = e
		} else {
			c.Images = slices.Insert(c.Images, i, e)
		}
	}
	return c
}

// Without returns c without the entries for which remove is true.
func (c Catalog) Without(remove func(Entry) bool) Catalog {
	c.Images = slices.DeleteFunc(slices.Clone(c.Images), remove)
	return c
}

// Source is what the catalog says about an image reference. The zero Source means that the
// reference is not a cluster image.
type Source struct {
	Entry
	// OtherArchs is set instead of Entry if the image exists only for other architectures.
	OtherArchs string
}

// Resolve looks up a normalized image reference for a node of that architecture.
func (c Catalog) Resolve(reference, arch string) Source {
	var others []string
	for _, e := range c.Images {
		switch {
		case !e.Matches(reference):
		case e.Arch == arch:
			return Source{Entry: e}
		default:
			others = append(others, e.Arch)
		}
	}
	return Source{OtherArchs: strings.Join(slices.Compact(others), ", ")}
}

// Copy is an image on a node that did not come from a registry.
type Copy struct {
	Entry
	// Mark identifies the catalog that listed the copy; it is empty if none has. A node deletes
	// a copy only after the catalog of its mark has dropped the name.
	Mark string
}
