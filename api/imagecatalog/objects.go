package imagecatalog

import (
	"crypto/sha256"
	"fmt"
	"path"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/troupev1"
)

// Object returns the ClusterImage that stores e. Its name depends only on e's name and
// architecture, and must not change between versions of Troupe.
func (e Entry) Object() *troupev1.ClusterImage {
	// The name is a readable prefix, such as "web-1" for web:1, and a hash that makes it unique.
	words := strings.FieldsFunc(fmt.Sprintf("%.40s", strings.ToLower(path.Base(e.Name))), func(c rune) bool {
		return (c < 'a' || c > 'z') && (c < '0' || c > '9')
	})
	hash := fmt.Sprintf("%.8x", sha256.Sum256([]byte(e.Name+" "+e.Arch)))
	return &troupev1.ClusterImage{ObjectMeta: metav1.ObjectMeta{Name: strings.Join(append(words, hash), "-")}, Spec: troupev1.ClusterImageSpec(e)}
}

// Diff returns the entries that after adds or changes, and the entries of c whose names it drops.
func (c Catalog) Diff(after Catalog) (written, dropped []Entry) {
	// Both lists are sorted, so one merge pass finds the differences.
	oldImages, newImages := c.Images, after.Images
	for len(oldImages) > 0 && len(newImages) > 0 {
		switch order := compareNameAndArch(oldImages[0], newImages[0]); {
		case order < 0:
			dropped = append(dropped, oldImages[0])
			oldImages = oldImages[1:]
		case order > 0:
			written = append(written, newImages[0])
			newImages = newImages[1:]
		default:
			if oldImages[0] != newImages[0] {
				written = append(written, newImages[0])
			}
			oldImages, newImages = oldImages[1:], newImages[1:]
		}
	}
	return append(written, newImages...), append(dropped, oldImages...)
}
