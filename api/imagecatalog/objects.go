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
	words := strings.FieldsFunc(fmt.Sprintf("%.40s", strings.ToLower(path.Base(e.Name))), func(c rune) bool {
		return (c < 'a' || c > 'z') && (c < '0' || c > '9')
	})
	hash := fmt.Sprintf("%.8x", sha256.Sum256([]byte(e.Name+" "+e.Arch)))
	return &troupev1.ClusterImage{ObjectMeta: metav1.ObjectMeta{Name: strings.Join(append(words, hash), "-")}, Spec: troupev1.ClusterImageSpec(e)}
}

// Diff returns the entries that after adds or changes, and the entries of c whose names it drops.
func (c Catalog) Diff(after Catalog) (written, dropped []Entry) {
	was, is := c.Images, after.Images
	for len(was) > 0 && len(is) > 0 {
		switch order := compare(was[0], is[0]); {
		case order < 0:
			dropped, was = append(dropped, was[0]), was[1:]
		case order > 0:
			written, is = append(written, is[0]), is[1:]
		default:
			if was[0] != is[0] {
				written = append(written, is[0])
			}
			was, is = was[1:], is[1:]
		}
	}
	return append(written, is...), append(dropped, was...)
}
