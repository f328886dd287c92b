package clusterimages

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/internal/must"
)

// migratedCluster(t, n) (objects_test.go) is one server whose catalog of pushed images has n of at most 5000 entries.
// entry takes a name and a version of the content, web is the entry web:1, and c.written has the keys of all writes.

// The cluster's image catalog is full with app:0, app:1 and so on. A push normally drops the oldest unused image,
// app:0, but a restricted user can displace only images that it has permission for.
func TestARestrictedPushRemovesOnlyItsOwnImages(t *testing.T) {
	c, n := migratedCluster(t, imagecatalog.MaxObjects)
	only := func(suffix string) publisher {
		return publisher{restricted: true, owns: func(e imagecatalog.Entry) bool { return strings.HasSuffix(e.Name, suffix) }}
	}
	if _, err := n.service.publish(t.Context(), []imagecatalog.Entry{web}, only("/web:1")); !errors.Is(err, imagecatalog.ErrFull) || len(c.written) > 0 {
		t.Errorf("in a catalog of others' images: wrote %v, error %v", c.written, err)
	}
	_, err := n.service.publish(t.Context(), []imagecatalog.Entry{web}, only("/app:7"))
	if err != nil || !c.lists(web) || c.lists(entry("app:7", "1")) || !c.lists(entry("app:0", "1")) {
		t.Errorf("with an unused image of its own: wrote %v, error %v", c.written, err)
	}
}

func ownerOf(repository string) publisher {
	return publisher{restricted: true, owns: func(e imagecatalog.Entry) bool { return strings.Contains(e.Name, "/"+repository+":") }}
}

// A restricted user can fill half of the entries that the others leave free. An administrator has no such limit.
func TestAPublisherLeavesNamesForOthers(t *testing.T) {
	c, n := migratedCluster(t, 0)
	catalog := c.catalog
	for _, team := range []struct {
		repository string
		share      int
	}{{"shop", 2500}, {"blog", 1250}, {"wiki", 625}} {
		var tags []imagecatalog.Entry
		for i := range team.share + 1 {
			tags = append(tags, entry(fmt.Sprint(team.repository, ":", i), "1"))
		}
		setLoadTime(tags)
		_, err := n.service.withEntries(catalog, tags, ownerOf(team.repository))
		if !errors.Is(err, errShareUsed) {
			t.Errorf("%d names of %s: %v, want errShareUsed", len(tags), team.repository, err)
		}
		_, err = n.service.withEntries(catalog, tags, administrator)
		must.Succeed(c.t, err)
		catalog, err = n.service.withEntries(catalog, tags[1:], ownerOf(team.repository))
		must.Succeed(c.t, err)
	}
}

// The user's share is 2500. A push must neither fail nor remove all the excess.
func TestAPublisherAboveItsShareDisplacesOneNamePerNewName(t *testing.T) {
	const names = 3000
	c, n := migratedCluster(t, names)
	added := entry("app:new", "1")
	_, err := n.service.publish(t.Context(), []imagecatalog.Entry{added}, ownerOf("app"))
	if err != nil || !c.lists(added) || c.lists(entry("app:0", "1")) || len(c.catalog.Images) != names {
		t.Errorf("%d names, error %v; want app:new in place of app:0", len(c.catalog.Images), err)
	}
}
