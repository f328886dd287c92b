package rights

import (
	"slices"
	"testing"
)

// A role can name an image repository in its full or short form. The short form is omitted if it would mean another
// repository, as example.com/web does for docker.io/example.com/web.
// Outside docker.io, both forms are the same, so the name appears twice. An invalid image name has none.
func TestRepositoryNames(t *testing.T) {
	for image, want := range map[string][]string{
		"web:1":                            {"docker.io/library/web", "web"},
		"index.docker.io/library/web":      {"docker.io/library/web", "web"},
		"shop/web:1":                       {"docker.io/shop/web", "shop/web"},
		"example.com:5000/web:1":           {"example.com:5000/web", "example.com:5000/web"},
		"docker.io/example.com/web:1":      {"docker.io/example.com/web"},
		"docker.io/localhost/web:1":        {"docker.io/localhost/web"},
		"docker.io/library/example.com/ab": {"docker.io/library/example.com/ab", "library/example.com/ab"},
		"example.com/web/../db:1":          nil,
		"":                                 nil,
	} {
		if got := repositoryNames(image); !slices.Equal(got, want) {
			t.Errorf("%q: %q, want %q", image, got, want)
		}
	}
}
