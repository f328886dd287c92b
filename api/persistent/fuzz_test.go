package persistent_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/persistent"
)

// Whatever the location is, the backups of a PVC must stay below its own name.
func FuzzRepositoryLocation(f *testing.F) {
	for _, seed := range []string{"n1:/backups", "n1:/../x/", "s3:https://example.com/bucket/a/..", "s3:http://[::1]:9/b", ":"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, location string) {
		r, _, err := persistent.RepositoryOf(&corev1.Secret{Data: map[string][]byte{
			persistent.Location: []byte(location), persistent.Key: {'k'}, persistent.AccessKey: {'a'}, persistent.SecretKey: {'s'},
		}}, "team/data")
		if err == nil && !strings.HasSuffix(r.GetFolder(), "/team/data") && !strings.HasSuffix("/"+r.GetBucket().GetPrefix(), "/team/data/") {
			t.Errorf("%q leads to %v", location, r)
		}
	})
}
