// Command apidiff lists the incompatible changes to the public Go packages between two copies of the module,
// and fails if there are any. The script run, beside it, supplies the old copy.
//
//	apidiff OLD-DIRECTORY NEW-DIRECTORY
//
// The command of the same name in golang.org/x/exp applies the same rules. But it type-checks all of
// Kubernetes from source, and succeeds whatever it finds.
package main

import (
	"fmt"
	"go/types"
	"log"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"

	"github.com/troupe-sh/troupe/test/architecture/typecheck"
)

const module = "github.com/troupe-sh/troupe"

var publicDirs = []string{"sdk", "messages", "messages/volumedata"}

// newRPC matches the change that a new RPC makes to its service's generated client interface.
var newRPC = regexp.MustCompile(`^messages\S*: \w+Client\.\w+: added$`)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 {
		log.Fatal("usage: apidiff OLD-DIRECTORY NEW-DIRECTORY")
	}
	before, err := stablePackages(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	after, err := stablePackages(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	if changes := incompatibleChanges(before, after); len(changes) > 0 {
		log.Fatalf("these changes break the promise in docs/reference/compatibility.md:\n%s", strings.Join(changes, "\n"))
	}
	fmt.Printf("%d packages have no incompatible change\n", len(before))
}

// stablePackages returns the public packages, by directory.
func stablePackages(root string) (map[string]*types.Package, error) {
	all, err := typecheck.Load(root, "./sdk", "./messages/...")
	if err != nil {
		return nil, err
	}
	stable := map[string]*types.Package{}
	for _, p := range all {
		if dir := strings.TrimPrefix(p.Path(), module+"/"); slices.Contains(publicDirs, dir) {
			stable[dir] = p
		}
	}
	return stable, nil
}

func incompatibleChanges(before, after map[string]*types.Package) (changes []string) {
	for _, dir := range slices.Sorted(maps.Keys(before)) {
		if after[dir] == nil {
			changes = append(changes, dir+": package removed")
			continue
		}
		for _, c := range apidiff.Changes(before[dir], after[dir]).Changes {
			if change := dir + ": " + c.Message; !c.Compatible && !newRPC.MatchString(change) {
				changes = append(changes, change)
			}
		}
	}
	return changes
}
