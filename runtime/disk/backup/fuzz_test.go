package backup

import (
	"bytes"
	"context"
	"encoding/gob"
	"os"
	"strings"
	"testing"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/object"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

// fixedRepository has the same content in every object.
type fixedRepository struct{ repo.Repository }

func (fixedRepository) OpenObject(context.Context, object.ID) (object.Reader, error) {
	return fixedObject{strings.NewReader("restored")}, nil
}

type fixedObject struct{ *strings.Reader }

func (fixedObject) Close() error    { return nil }
func (o fixedObject) Length() int64 { return o.Size() }

// Whatever the listing of a backup contains, a restore writes only inside its destination.
// treetest.Confined fails the test if anything beside its directory changes. Populate adds links that point there.
// CheckAllocation fails if memory is allocated for a length that the input only claims. In the seeds, SameAs is a hard
// link's target, and 8 is the length of "restored".
func FuzzRestore(f *testing.F) {
	add := func(entries ...tree.Entry) {
		var listing bytes.Buffer
		encoder := gob.NewEncoder(&listing)
		for _, e := range entries {
			e.UID, e.GID = uint32(os.Getuid()), uint32(os.Getgid())
			if err := encoder.Encode(item{Entry: e, Object: "abcd"}); err != nil {
				f.Fatal(err)
			}
		}
		f.Add(listing.Bytes())
	}
	const regular = unix.S_IFREG | 0o644
	link := tree.Entry{Path: "link", Mode: unix.S_IFLNK | 0o777, Target: "../outside"}
	for _, path := range []string{"new", "dir/new", "../new", "link/secret", "to-file"} {
		add(tree.Entry{Path: ".", Mode: unix.S_IFDIR | 0o755}, link, tree.Entry{Path: path, Mode: regular, Size: 8})
		add(link, tree.Entry{Path: "hard", Mode: regular, SameAs: path})
	}
	for _, size := range []int64{-1, 0, 1 << 40} {
		add(tree.Entry{Path: "new", Mode: regular, Size: size})
	}
	f.Fuzz(func(t *testing.T, listing []byte) {
		dir := treetest.Confined(t)
		treetest.Populate(t, dir)
		treetest.CheckAllocation(t, listing, func() {
			if items, err := decodeListing(bytes.NewReader(listing)); err == nil {
				_ = restoreFiles(t.Context(), fixedRepository{}, order.Order{Path: dir}, items) // Confined checks the effects
			}
		})
	})
}
