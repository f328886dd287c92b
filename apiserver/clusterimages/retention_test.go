package clusterimages

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/layers"
)

// pushedAt returns the entry of an image of its own, which was pushed at a Unix time.
func pushedAt(name string, at int64) imagecatalog.Entry {
	e := entry(name, name)
	e.Loaded = at
	return e
}

// store gives n a copy of each entry. As in a real store, a copy has none of the catalog's flags.
func (n *node) store(entries ...imagecatalog.Entry) {
	for _, e := range entries {
		n.copies = append(n.copies, imagecatalog.Copy{Entry: imagecatalog.Entry{Name: e.Name, Arch: e.Arch, ID: e.ID, Manifest: e.Manifest}, Mark: testMark})
	}
}

func (*node) FetchCopy(context.Context, imagecatalog.Entry, []layers.Nodes, *container.Progress, func() error) error {
	return layers.ErrNoCopy
}

func expectProtected(t *testing.T, n *node, want ...imagecatalog.Entry) {
	t.Helper()
	ids := map[string]bool{}
	for _, e := range want {
		ids[e.ID.String()] = true
	}
	if got := must.Get(n.service.Protected(t.Context()))(t); !maps.Equal(got, ids) {
		t.Errorf("node %s protects %v, want the IDs of %v", n.service.config.Node, got, namesOf(want))
	}
}

func TestServersKeepTheNewestPushedImageOfEachRepository(t *testing.T) {
	older, newest, other := pushedAt("web:2", 1), pushedAt("web:1", 2), pushedAt("api:1", 1)
	otherArch := pushedAt("web:0", 1)
	otherArch.Arch = "s390x"
	loaded := pushedAt("web:3", 3)
	loaded.ViaLoad = true
	all := []imagecatalog.Entry{older, newest, other, otherArch, loaded, pushedAt("web:4", 4).Untagged()}
	c := newCluster(t, all, "server", "worker")
	server, worker := c.nodes[0], c.nodes[1]
	server.store(all...)
	worker.store(all...)
	expectProtected(t, server, newest, other, otherArch)
	expectProtected(t, worker)

	c.used = []string{"api:1"}
	c.refresh(server)
	if kept := must.Get(server.service.KeptUnused(t.Context()))(t); !slices.Equal(kept, []imagecatalog.Entry{otherArch, newest}) {
		t.Errorf("kept without being used: %v, want web:0 and web:1", namesOf(kept))
	}

	server.copies = nil // the worker node has the last copies
	expectProtected(t, worker, newest, other, otherArch)
}

func TestACollectedNameFailsUntilItIsRemoved(t *testing.T) {
	pushed, loaded := pushedAt("web:1", 1), pushedAt("redis:7", 1)
	loaded.ViaLoad = true
	all := []imagecatalog.Entry{pushed, loaded, pushedAt("web:0", 1).Untagged()}
	c := newCluster(t, all, "server")
	s := c.nodes[0].service
	must.Succeed(t, s.Expire(t.Context(), all))
	pushed.Collected = true
	if !slices.Equal(c.catalog.Images, []imagecatalog.Entry{pushed}) {
		t.Fatalf("the catalog has %+v, want only the collected web:1", c.catalog.Images)
	}
	source := c.catalog.Resolve(pushed.Name, pushed.Arch)
	if _, err := s.Fetch(t.Context(), source.Entry, nil); err == nil || !strings.Contains(err.Error(), "garbage collection has deleted") {
		t.Errorf("a pod gets %v, want an error that names garbage collection", err)
	}
	if removed, _, err := s.Withdraw(t.Context(), "web:1"); !removed || err != nil || len(c.catalog.Images) != 0 {
		t.Errorf("rm left %v: %v", c.catalog.Images, err)
	}
}

func TestOnlyALoadOfAnotherImageEndsTheProtection(t *testing.T) {
	repaired, replaced := pushedAt("web:1", 1), pushedAt("api:1", 1)
	c := newCluster(t, []imagecatalog.Entry{repaired, replaced}, "server")
	n := c.nodes[0]
	n.archive = []imagecatalog.Entry{repaired, entry("api:1", "from a registry"), entry("redis:7", "1")}
	_, _, err := n.service.Load(t.Context(), nil)
	must.Succeed(t, err)
	expectProtected(t, n, repaired)
}

// only:1 is the oldest entry, but the newest of its repository.
func TestAFullCatalogDropsACollectedNameFirstAndNeverANewestImage(t *testing.T) {
	only, collected := pushedAt("only:1", 1), pushedAt("app:collected", 9999)
	collected.Collected = true
	all := []imagecatalog.Entry{only, collected}
	for i := len(all); i < imagecatalog.MaxEntries; i++ {
		all = append(all, pushedAt(fmt.Sprint("app:", i), int64(i)))
	}
	c := newCluster(t, all, "server")
	for i, want := range []imagecatalog.Entry{collected, all[2]} {
		before := c.catalog
		must.Succeed(t, c.nodes[0].service.publishAndMark(t.Context(), []imagecatalog.Entry{pushedAt(fmt.Sprint("new", i, ":1"), 10_000)}))
		if _, dropped := before.Diff(c.catalog); !slices.Equal(dropped, []imagecatalog.Entry{want}) {
			t.Errorf("push %d dropped %v, want %s", i, namesOf(dropped), want.Name)
		}
	}
}
