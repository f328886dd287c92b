package troupev1

import (
	"fmt"
	"strings"

	"github.com/opencontainers/go-digest"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// ClusterImages is the resource in the keys of [ClusterImage] objects.
const ClusterImages = "clusterimages." + Group

// ClusterImage stores one entry of the image catalog (api/imagecatalog).
type ClusterImage = Object[ClusterImageSpec]

// ClusterImageSpec is the image that a name refers to on the nodes of one architecture.
type ClusterImageSpec struct {
	Name         string        `json:"image" doc:"The normalized image name, such as docker.io/library/web:1."`
	Arch         string        `json:"architecture" doc:"The CPU architecture, such as amd64."`
	ID           digest.Digest `json:"id" doc:"The image ID, which is the digest of the image's configuration."`
	Manifest     digest.Digest `json:"manifest" doc:"The digest of the manifest."`
	ManifestSize int64         `json:"manifestSize" doc:"The size of the manifest in bytes."`
	Index        digest.Digest `json:"index,omitempty" doc:"The digest of the index that listed the manifest in a loaded archive."`
	Size         int64         `json:"size" doc:"The size of the configuration and the layers in bytes."`
	Loaded       int64         `json:"loaded" doc:"When the image was pushed or loaded, in seconds since the Unix epoch."`
	Replaced     bool          `json:"replaced,omitempty" doc:"The image's tag was pushed again. The image stays under its digest while it is in use."`
	ViaLoad      bool          `json:"viaLoad,omitempty" doc:"The image was loaded instead of pushed. Its name is released when no node has a copy."`
	Collected    bool          `json:"collected,omitempty" doc:"No node has a copy any more. Pods cannot use the name until it is pushed again or removed."`
}

// DeepCopy implements [Spec].
func (s ClusterImageSpec) DeepCopy() ClusterImageSpec { return s }

// Validate implements [Spec].
func (s ClusterImageSpec) Validate(path *field.Path) (errs field.ErrorList) {
	if s.Name == "" {
		errs = append(errs, field.Required(path.Child("image"), ""))
	}
	if s.Arch == "" {
		errs = append(errs, field.Required(path.Child("architecture"), ""))
	}
	check := func(name string, d digest.Digest) {
		if err := d.Validate(); err != nil {
			errs = append(errs, field.Invalid(path.Child(name), d, err.Error()))
		}
	}
	check("id", s.ID)
	check("manifest", s.Manifest)
	if s.Index != "" {
		check("index", s.Index)
	}
	return errs
}

// Columns implements [Spec].
func (s ClusterImageSpec) Columns() []Column {
	_, id, _ := strings.Cut(s.ID.String(), ":")
	size := fmt.Sprintf("%.1fMiB", float64(s.Size)/(1<<20))
	if s.Collected {
		size = "<collected>"
	}
	return []Column{{"Image", s.Name}, {"Architecture", s.Arch}, {"ID", fmt.Sprintf("%.12s", id)}, {"Size", size}}
}
