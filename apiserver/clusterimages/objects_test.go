package clusterimages

import (
	"fmt"
	"testing"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/internal/must"
)

// The catalog lists the images that were pushed to the cluster, and a copy is such an image in a node's store. The
// annotation holds 500 entries (MaxEntries), and the objects 5000 (MaxObjects). The fake cluster (cluster_test.go)
// records its writes in c.written, and counts the copies that a store returns in n.copiesRead. web is the entry web:1.

// migratedCluster has one server, which stores n images. The oldest is app:0. Its catalog has moved from an annotation,
// which older agents read, to ClusterImage objects.
func migratedCluster(t *testing.T, n int) (*cluster, *node) {
	var all []imagecatalog.Entry
	c := newCluster(t, nil, "server")
	for i := range n {
		all = append(all, entry(fmt.Sprint("app:", i), "1"))
		all[i].Loaded = int64(i)
		c.nodes[0].copies = append(c.nodes[0].copies, imagecatalog.Copy{Entry: all[i], Mark: testMark})
	}
	c.catalog = imagecatalog.Catalog{ID: "id", CopyOf: "id"}.With(all...)
	c.refresh(c.nodes...)
	return c, c.nodes[0]
}

// The first Sync reads all copies. The second is restricted to web, so it reads one and remembers the others. The plan
// forUnlisted(false) removes unlisted copies, of which there are none.
func TestANewImageCostsOneObjectAndOneReadOfACopy(t *testing.T) {
	for size, writes := range map[int]int{1: 2, 2 * imagecatalog.MaxEntries: 1} { // a small catalog is also copied to the annotation
		c, n := migratedCluster(t, size)
		_, err := n.service.Sync(t.Context(), forUnlisted(false))
		must.Succeed(c.t, err)
		n.copiesRead = 0
		must.Succeed(c.t, n.service.publishAndMark(t.Context(), []imagecatalog.Entry{web}))
		v, err := n.service.Sync(t.Context(), forUnlisted(false), web)
		must.Succeed(c.t, err)
		if len(c.written) != writes || c.written[0].Resource != troupev1.ClusterImages || n.copiesRead != 1 || len(v.Copies) != size+1 || len(v.Catalog.Images) != size+1 {
			t.Errorf("with %d images: wrote %v, read %d of %d copies", size, c.written, n.copiesRead, len(v.Copies))
		}
	}
}

// In a full catalog, the new image web displaces the oldest.
func TestTheLimitOfObjects(t *testing.T) {
	c, n := migratedCluster(t, imagecatalog.MaxObjects)
	must.Succeed(c.t, n.service.publishAndMark(t.Context(), []imagecatalog.Entry{web}))
	if !c.lists(web) || c.lists(entry("app:0", "1")) || len(c.catalog.Images) != imagecatalog.MaxObjects {
		t.Errorf("%d images after the writes %v", len(c.catalog.Images), c.written)
	}
}

// The node declares support for cluster images, but not for ClusterImage objects.
func TestAnOlderNodeReturnsTheCatalogToTheAnnotation(t *testing.T) {
	c, n := migratedCluster(t, 2)
	c.nodeStatus.NodeInfo.KubeletVersion, c.nodeStatus.DeclaredFeatures = "v1.36.8+troupe.old", []string{"Troupe/clusterImages"}
	must.Succeed(c.t, n.service.publishAndMark(t.Context(), []imagecatalog.Entry{web}))
	if len(c.written) != 1 || c.catalog.InObjects() || c.catalog.ID != "id" || len(c.catalog.Images) != 3 {
		t.Errorf("wrote %v: %+v; want one write that puts all 3 images in the annotation", c.written, c.catalog)
	}
}
