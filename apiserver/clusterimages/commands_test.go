package clusterimages

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/internal/must"
)

// newCluster (cluster_test.go) takes the catalog's entries and the nodes; names that start with "s" are servers. entry
// takes a name and a version of the content, and web is an entry web:1. A fake node's Load imports n.archive and calls
// n.unpack. c.used has the images of pods, and c.lists reports whether the catalog has an entry with that content.

// To withdraw an image is to remove it from the cluster's catalog. a and b are two names of one image. "image rm" with
// a digest or ID withdraws both, but a pull withdraws only the exact name.
func TestWhatRemovalsAndPullsWithdraw(t *testing.T) {
	a, b, other := entry("a:1", "1"), entry("b:1", "1"), entry("a:2", "2")
	for _, test := range []struct {
		name           string
		rm, afterAPull []imagecatalog.Entry // what remains
	}{
		{"a:1", []imagecatalog.Entry{other, b}, []imagecatalog.Entry{other, b}},
		{a.Digested(), []imagecatalog.Entry{other}, []imagecatalog.Entry{a, other, b}},
		{a.ID.String(), []imagecatalog.Entry{other}, []imagecatalog.Entry{a, other, b}},
	} {
		c := newCluster(t, []imagecatalog.Entry{a, b, other}, "server")
		if _, _, err := c.nodes[0].service.Withdraw(t.Context(), test.name); err != nil || !slices.Equal(c.catalog.Images, test.rm) {
			t.Errorf("rm %s left %v: %v", test.name, namesOf(c.catalog.Images), err)
		}
		c = newCluster(t, []imagecatalog.Entry{a, b, other}, "server")
		if _, err := c.nodes[0].service.WithdrawName(t.Context(), test.name); err != nil || !slices.Equal(c.catalog.Images, test.afterAPull) {
			t.Errorf("pull %s left %v: %v", test.name, namesOf(c.catalog.Images), err)
		}
	}
}

// Without quorum the catalog cannot change. Each command waits for quorumTimeout, and then affects only its own node.
func TestCommandsWithoutQuorumWarn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, []imagecatalog.Entry{web}, "s1", "s2")
		n, began := c.nodes[0], time.Now()
		c.noQuorum, n.archive = true, []imagecatalog.Entry{entry("web:1", "2")}
		if _, warning, err := n.service.Load(t.Context(), nil); err != nil || !strings.Contains(warning, "pods keep using the cluster image") {
			t.Errorf("load: %q, %v", warning, err)
		}
		if removed, warning, err := n.service.Withdraw(t.Context(), "web:1"); removed || err != nil || !strings.Contains(warning, "only node s1 was changed") {
			t.Errorf("rm: %t, %q, %v", removed, warning, err)
		}
		if took := time.Since(began); took != 2*quorumTimeout || !c.lists(web) {
			t.Errorf("after %s the catalog is %v", took, c.catalog.Images)
		}
	})
}

// A pod uses app:0, so app:1 is dropped, but only if it is older than keptWhenFull.
func TestAFullCatalogDropsItsOldestUnusedEntry(t *testing.T) {
	for age, accepted := range map[time.Duration]bool{2 * keptWhenFull: true, keptWhenFull / 2: false} {
		var all []imagecatalog.Entry
		for i := range imagecatalog.MaxEntries {
			e := entry(fmt.Sprintf("app:%d", i), "1")
			e.Loaded = time.Now().Add(-age).Unix() + int64(i)
			all = append(all, e)
		}
		c := newCluster(t, all, "server")
		c.used, c.nodes[0].archive = []string{"app:0"}, []imagecatalog.Entry{web}
		_, warning, err := c.nodes[0].service.Load(t.Context(), nil)
		if err != nil || (warning == "") != accepted || c.lists(web) != accepted || c.lists(all[1]) == accepted || !c.lists(all[0]) || !c.lists(all[2]) {
			t.Errorf("entries of age %s: %d remain, warning %q, error %v", age, len(c.catalog.Images), warning, err)
		}
	}
}

// A download from another node names its image through ifListed. While a load replaces a:1, the download of c:1
// proceeds. That of the old a:1 waits, and then fails.
func TestALoadBlocksOnlyItsOwnNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		loaded, other := entry("a:1", "1"), entry("c:1", "3")
		c := newCluster(t, []imagecatalog.Entry{loaded, other}, "server")
		n, unpacked := c.nodes[0], make(chan struct{})
		n.archive, n.unpack = []imagecatalog.Entry{entry("a:1", "2"), entry("b:1", "2")}, func() { <-unpacked }
		results := make(chan error, 2)
		go func() {
			_, _, err := n.service.Load(t.Context(), nil)
			results <- err
		}()
		synctest.Wait()
		named := func(string) error { return nil }
		must.Succeed(c.t, n.service.ifListed(t.Context(), other, named))
		go func() {
			if err := n.service.ifListed(t.Context(), loaded, named); err == nil {
				t.Error("a download undid the load")
			}
			results <- nil
		}()
		synctest.Wait()
		close(unpacked)
		must.Succeed(c.t, <-results)
		must.Succeed(c.t, <-results)
	})
}
