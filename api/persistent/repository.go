package persistent

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/internal/advice"
	"github.com/troupe-sh/troupe/internal/backupkey"
	"github.com/troupe-sh/troupe/messages"
)

// A repository is a Secret in kube-system, so that users who create PVCs can choose among backup locations, but
// cannot define one.
const (
	DefaultRepository                   = "default"
	RepositoryPrefix                    = "troupe-backup-" // of the Secret's name
	RepositoryType    corev1.SecretType = "troupe.sh/backup-repository"
)

// The keys of that Secret.
const (
	Location  = "location"
	Key       = "key"
	AccessKey = "accessKey"
	SecretKey = "secretKey"
	Region    = "region"

	SessionToken   = "sessionToken"
	CACertificates = "ca.crt"
)

const (
	// StatePath is where a repository holds the backups of the cluster state, in the place of a
	// PVC's NAMESPACE/NAME. No namespace can have that name.
	StatePath = "_cluster/state"
	// ImagesPath is where a repository holds the cluster images that the state backups refer to.
	ImagesPath = "_cluster/images"
	// RepositoryAnnotation on a repository's Secret holds its [RepositoryStatus].
	RepositoryAnnotation = "troupe.sh/repository"
)

// RepositoryStatus is what is known about the location of a repository.
type RepositoryStatus struct {
	Location    string `json:"location"`
	Initialized bool   `json:"initialized,omitempty"` // it holds backups, or was verified
	ReadOnly    bool   `json:"readOnly,omitempty"`
	// Attached is when a location that already held state backups was added. The next state
	// backup waits a full interval, because the cluster is probably about to be restored.
	Attached      time.Time `json:"attached,omitzero"`
	StateBackedUp time.Time `json:"stateBackedUp,omitzero"`
	StateError    string    `json:"stateError,omitempty"`  // of the last attempt
	ImagesError   string    `json:"imagesError,omitempty"` // why the last state backup lacks cluster images
}

// RepositoryStatusOf returns the status of a repository, which is empty after its location was edited.
func RepositoryStatusOf(secret *corev1.Secret) (s RepositoryStatus) {
	err := json.Unmarshal([]byte(secret.Annotations[RepositoryAnnotation]), &s)
	if err != nil || s.Location != LocationOf(secret) {
		return RepositoryStatus{Location: LocationOf(secret)}
	}
	return s
}

// SetRepositoryStatus stores s in secret.
func SetRepositoryStatus(secret *corev1.Secret, s RepositoryStatus) {
	s.Location = LocationOf(secret)
	text, _ := json.Marshal(s) // strings, booleans and times
	metav1.SetMetaDataAnnotation(&secret.ObjectMeta, RepositoryAnnotation, string(text))
}

// RepositoryName returns the name of the repository that secret defines.
func RepositoryName(secret *corev1.Secret) string {
	return strings.TrimPrefix(secret.Name, RepositoryPrefix)
}

// LocationOf returns the location of a repository.
func LocationOf(secret *corev1.Secret) string {
	return strings.TrimSpace(string(secret.Data[Location]))
}

// NodeOf returns the node of a location of the form NODE:/DIRECTORY, and "" for any other, such as a URL.
func NodeOf(location string) string {
	if node, dir, _ := strings.Cut(location, ":"); path.IsAbs(dir) && !strings.HasPrefix(dir, "//") {
		return node
	}
	return ""
}

// StateRepository returns the repository for state backups if the configuration names none:
// the default one, else the oldest that is writable, else nil.
func StateRepository(all []*corev1.Secret) *corev1.Secret {
	if i := slices.IndexFunc(all, func(s *corev1.Secret) bool { return RepositoryName(s) == DefaultRepository }); i >= 0 {
		return all[i]
	}
	all = slices.DeleteFunc(slices.Clone(all), func(s *corev1.Secret) bool { return RepositoryStatusOf(s).ReadOnly })
	if len(all) == 0 {
		return nil
	}
	return slices.MinFunc(all, func(a, b *corev1.Secret) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
	})
}

// CheckRepositoryName returns an error if no repository can have that name.
func CheckRepositoryName(name string) error {
	if len(validation.IsDNS1123Label(name)) > 0 {
		return fmt.Errorf("%q is not a valid repository name: use lowercase letters, digits and dashes; \"troupe volume repository NAME LOCATION\" adds a repository", name)
	}
	return nil
}

// NoRepository returns the error for a repository that does not exist.
func NoRepository(name string) error {
	return fmt.Errorf("backup repository %q does not exist: create it with \"troupe volume repository %s LOCATION\"", name, advice.QuoteUntrusted(name))
}

var errLocation = errors.New("must be /DIRECTORY, NODE:/DIRECTORY or s3:https://HOST/BUCKET[/PREFIX]")

// KeyOf returns the key of a repository, which opens all its backups. It must not be sent to a worker node.
func KeyOf(secret *corev1.Secret) string { return strings.TrimSpace(string(secret.Data[Key])) }

// HasOwnPassword reports whether the backups at a path have a password that is derived from the repository's key. Those
// that only server nodes open have the key itself.
func HasOwnPassword(path string) bool { return path != StatePath && path != ImagesPath }

// RepositoryOf returns the location and the password of the backups at a path, such as a PVC's NAMESPACE/NAME. For a
// directory, it also returns the node.
func RepositoryOf(secret *corev1.Secret, claim string) (repo *messages.Repository, node string, err error) {
	value := func(key string) string { return strings.TrimSpace(string(secret.Data[key])) }
	invalid := func(key string, err error) error {
		return fmt.Errorf("repository %s: %s: %w", RepositoryName(secret), key, err)
	}
	repo = &messages.Repository{Key: KeyOf(secret), Root: &messages.RepositoryRoot{Name: RepositoryName(secret), Initialized: RepositoryStatusOf(secret).Initialized}}
	if repo.Key == "" {
		return nil, "", invalid(Key, errors.New("must not be empty: backups are encrypted with it"))
	}
	// The leading slash keeps ".." from leaving the repository.
	claim = path.Clean("/" + claim)
	repo.Path = strings.TrimPrefix(claim, "/")
	if HasOwnPassword(repo.Path) {
		repo.Key = backupkey.Derive(repo.Key, repo.Path)
	}
	node, rest, _ := strings.Cut(value(Location), ":") // node is "s3" for a bucket
	if NodeOf(value(Location)) != "" {
		repo.Place = &messages.Repository_Folder{Folder: path.Join(rest, claim)}
		repo.Root.Path, repo.Root.Node = path.Clean(rest), node
		return repo, node, nil
	}
	u, err := url.Parse(rest)
	if err != nil || node != "s3" {
		return nil, "", invalid(Location, errLocation)
	}
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	namesBucket := u.Host != "" && strings.Trim(u.Path, "/") != ""
	hasUserOrQuery := u.User != nil || u.RawQuery != ""
	if !isHTTP || !namesBucket || hasUserOrQuery {
		return nil, "", invalid(Location, errLocation)
	}
	if (value(AccessKey) == "") != (value(SecretKey) == "") {
		return nil, "", invalid(AccessKey, errors.New("must be set together with secretKey: set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither to use each node's own AWS credentials"))
	}
	bucket, prefix, _ := strings.Cut(strings.Trim(u.Path, "/"), "/")
	// S3 key prefixes end with a slash, but do not begin with one.
	claimPrefix := strings.TrimPrefix(path.Join("/", prefix, claim), "/") + "/"
	repo.Place = &messages.Repository_Bucket{Bucket: &messages.Bucket{
		Endpoint: u.Host, Plain: u.Scheme == "http", Name: bucket, Prefix: claimPrefix,
		Region: value(Region), AccessKey: value(AccessKey), SecretKey: value(SecretKey), SessionToken: value(SessionToken),
		CaCertificates: value(CACertificates),
	}}
	if root := strings.TrimPrefix(path.Join("/", prefix), "/"); root != "" {
		repo.Root.Path = root + "/"
	}
	return repo, "", nil
}
