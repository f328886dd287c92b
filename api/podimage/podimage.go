// Package podimage defines the subresource with which a client finds out, before it creates a pod, which image the
// pod's tag names. A node pulls the image if necessary. "troupe compose" pins its services to the result.
package podimage

import (
	"encoding/json"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// Subresource takes a POST request with a [Request]. The pod in the URL must not exist.
const Subresource = "resolve-image"

// Request queries the image of one container.
type Request struct {
	// Pod must pass admission, except for quotas. It is not stored.
	Pod       json.RawMessage `json:"pod"`
	Container string          `json:"container"`
	// Policy takes the place of the container's imagePullPolicy.
	Policy corev1.PullPolicy `json:"policy"`
	// MaxAge, unless zero, causes a pull if no node has pulled the tag for that long.
	MaxAge time.Duration `json:"maxAge,omitempty"`
	// PullSecrets has the .dockerconfigjson of those of the pod's imagePullSecrets that the client has yet to store.
	PullSecrets map[string][]byte `json:"pullSecrets,omitempty"`
	// Replaces names an existing pod, whose node is preferred.
	Replaces string `json:"replaces,omitempty"`
	// Current is the result again, unless the tag has since moved to another image.
	Current *Image `json:"current,omitempty"`
	// CheckSpace resolves no image, and only queries [Response.NoSpace]. A client sends it after all of its pulls.
	CheckSpace bool `json:"checkSpace,omitempty"`
}

// Response has at most one field set.
type Response struct {
	Image *Image `json:"image,omitempty"`
	// PullError is the reason why the node could not pull the image.
	PullError string `json:"pullError,omitempty"`
	// NoNode is the reason why no node could try.
	NoNode string `json:"noNode,omitempty"`
	// NoSpace names the full disk that would keep the pod from being created or scheduled.
	NoSpace string `json:"noSpace,omitempty"`
}

// Image is what a tag named at one time. For a name that cannot move, such as a digest, only Volumes is set.
type Image struct {
	// Digest selects the image on every node. An imported image has none in a cluster with several architectures.
	Digest string `json:"digest,omitempty"`
	// ArchDigests then has the digests of a cluster image, by architecture.
	ArchDigests map[string]string `json:"archDigests,omitempty"`
	// IDs are the known image IDs, at most one for each architecture.
	IDs []string `json:"ids,omitempty"`
	// Imported is set for an image that was pushed or loaded.
	Imported bool `json:"imported,omitempty"`
	// Tagged is when the tag was pulled, pushed or loaded.
	Tagged time.Time `json:"tagged,omitzero"`
	// Volumes has the paths of the image's VOLUMEs, sorted.
	Volumes []string `json:"volumes,omitempty"`
}
