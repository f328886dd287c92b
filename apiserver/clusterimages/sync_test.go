package clusterimages

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/opencontainers/go-digest"

	"github.com/troupe-sh/troupe/actors/node/imagecopies"
	"github.com/troupe-sh/troupe/api/imagecatalog"
)

// The catalog lists the images that were pushed to the cluster, and a copy is such an image on one node. A change of
// the fake cluster c reaches a node's replica only with c.refresh, or when a server verifies its replica with quorum.

// forUnlisted returns a plan that removes, or publishes, the copies that the catalog lacks.
func forUnlisted(publish bool) func(imagecopies.Inventory) imagecopies.Changes {
	return func(v imagecopies.Inventory) (changes imagecopies.Changes) {
		for _, c := range v.Copies {
			if _, ok := v.Catalog.Get(c.Name, c.Arch); !ok && publish {
				changes.Publish = append(changes.Publish, c.Entry)
			} else if !ok {
				changes.Remove = append(changes.Remove, c)
			}
		}
		return changes
	}
}

// newCluster (cluster_test.go) takes the catalog's entries and the nodes; names that start with "s" are servers. The
// entry web (web:1) is added after the replicas were filled, so its copy wrongly seems unlisted. testMark records that
// this catalog has listed the copy.
func TestAStaleReplicaDeletesNoCopy(t *testing.T) {
	for i, role := range []string{"server", "worker"} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, nil, "server", "worker")
			n := c.nodes[i]
			c.catalog, n.copies = c.catalog.With(web), []imagecatalog.Copy{{Entry: web, Mark: testMark}}
			for _, c.noQuorum = range []bool{true, false} {
				if _, err := n.service.Sync(t.Context(), forUnlisted(false)); len(n.copies) != 1 || c.noQuorum && err == nil {
					t.Errorf("%s, without quorum %t: copies %v, error %v", role, c.noQuorum, n.copies, err)
				}
			}
			c.catalog.Images = nil
			c.refresh(n)
			if _, err := n.service.Sync(t.Context(), forUnlisted(false)); err != nil || len(n.copies) != 0 {
				t.Errorf("%s, after the removal: copies %v, error %v", role, n.copies, err)
			}
		})
	}
}

// A server publishes local images that the catalog lacks. Its stale replica lacks web:1 too, but the old copy must not
// replace the catalog's newer image. The second argument of entry is a version of the content.
func TestConversionIsVerifiedAndLogged(t *testing.T) {
	c := newCluster(t, nil, "server")
	n, newer, redis := c.nodes[0], entry("web:1", "2"), entry("redis:7", "1")
	c.catalog, n.copies = c.catalog.With(newer), []imagecatalog.Copy{{Entry: entry("web:1", "1")}, {Entry: redis}}
	_, err := n.service.Sync(t.Context(), forUnlisted(true))
	if log := n.log.String(); err != nil || !c.lists(newer) || !c.lists(redis) || !strings.Contains(log, redis.Name) || strings.Contains(log, newer.Name) {
		t.Errorf("catalog %v, error %v, log %s", c.catalog.Images, err, log)
	}
}

// Garbage collection must keep an image that a pod uses. Without quorum the server cannot tell, so it keeps all.
func TestAServerProtectsWhatTheCurrentStateUses(t *testing.T) {
	indexed := web
	indexed.Index, indexed.ViaLoad = digest.FromString("index"), true
	for _, test := range []struct {
		used           string
		noQuorum, want bool
	}{
		{"web:1", false, true},
		{"web@" + indexed.Index.String(), false, true},
		{"other", false, false},
		{"other", true, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, []imagecatalog.Entry{indexed}, "s1", "s2")
			c.used, c.noQuorum, c.nodes[0].copies = []string{test.used}, test.noQuorum, []imagecatalog.Copy{{Entry: web}}
			if protected, err := c.nodes[0].service.Protected(t.Context()); err != nil || protected[web.ID.String()] != test.want {
				t.Errorf("%+v: protected %v, error %v", test, protected, err)
			}
		})
	}
}

// s1 decides, and keeps the entry unless every Node confirms that it has no copy. In "a Node is no member", s1 gets the
// worker's own list of other workers, which is empty, so it cannot query the worker.
func TestAnEntryExpiresOnlyIfNoNodeHasACopy(t *testing.T) {
	copies := []imagecatalog.Copy{{Entry: web}}
	loaded := web
	loaded.ViaLoad = true
	for name, test := range map[string]struct {
		prepare func(c *cluster)
		kept    bool
	}{
		"no copy":               {func(*cluster) {}, false},
		"an outdated copy":      {func(c *cluster) { c.nodes[2].copies = []imagecatalog.Copy{{Entry: entry("web:1", "old")}} }, false},
		"a copy here":           {func(c *cluster) { c.nodes[0].copies = copies }, true},
		"a copy on a server":    {func(c *cluster) { c.nodes[1].copies = copies }, true},
		"a copy on a worker":    {func(c *cluster) { c.nodes[2].copies = copies }, true},
		"a workload uses it":    {func(c *cluster) { c.used = []string{"web:1"} }, true},
		"a server is down":      {func(c *cluster) { c.nodes[1].down = true }, true},
		"a worker is down":      {func(c *cluster) { c.nodes[2].down = true }, true},
		"a Node is no member":   {func(c *cluster) { c.nodes[0].service.config.Workers = c.nodes[2].service.config.Workers }, true},
		"a push is in progress": {func(c *cluster) { _, _ = c.nodes[1].service.nameLocks.lock(t.Context(), web.Name) }, true},
		"it was pushed again":   {func(c *cluster) { c.catalog.Images[0].Loaded++ }, true},
	} {
		c := newCluster(t, []imagecatalog.Entry{loaded}, "s1", "s2", "worker")
		test.prepare(c)
		if err := c.nodes[0].service.Expire(t.Context(), []imagecatalog.Entry{loaded}); err != nil || c.lists(web) != test.kept {
			t.Errorf("%s: listed %t, error %v", name, c.lists(web), err)
		}
	}
}
