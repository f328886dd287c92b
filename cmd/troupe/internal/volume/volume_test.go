package volume

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

func TestOnlyComposeNamesAreTranslated(t *testing.T) {
	for arg, want := range map[string]string{
		"pg_data": "pg-data", "pvc/PG_data": "pg-data", "pg.data": "pg.data", "shop/data": "shop/data", "": "",
	} {
		if got := claimName(arg); got != want {
			t.Errorf("%q: got %q, want %q", arg, got, want)
		}
	}
}

func TestAliasesFindComposeVolumes(t *testing.T) {
	claim := func(project, name, key string) *corev1.PersistentVolumeClaim {
		return &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{
			Name:        name,
			Labels:      map[string]string{convert.ManagedByLabel: convert.ManagedBy, convert.ProjectLabel: project},
			Annotations: map[string]string{convert.VolumeAnnotation: key},
		}}
	}
	claims := []*corev1.PersistentVolumeClaim{
		claim("shop", "pg-data", ""), claim("shop", "data", ""), claim("shop", "shop-data", ""),
		claim("shop", "pictures", "media"), claim("shop", "one", "cache"), claim("blog", "two", "cache"),
	}
	for arg, want := range map[string]string{
		"shop_pg_data":   "pg-data",
		"blog_pg_data":   "blog-pg-data",
		"shop_data":      "shop-data",
		"shop_shop_data": "shop-data",
		"media":          "pictures",
		"pvc/media":      "media",
		"cache":          "", // ambiguous
	} {
		if got, err := findClaim(claims, arg); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q (%v), want %q", arg, got, err, want)
		}
	}
}
