package persistent

import (
	"errors"
	"fmt"
	"net/url"
	"path"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/messages"
)

// A repository is a Secret in kube-system, so that who makes claims chooses among
// places, and cannot name one.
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
)

// NoRepository says that there is none of a name.
func NoRepository(name string) error {
	return fmt.Errorf("there is no repository %q for backups: \"troupe volume repository %s LOCATION\" makes it", name, name)
}

var errLocation = errors.New("say /FOLDER, MACHINE:/FOLDER or s3:https://HOST/BUCKET[/PREFIX]")

// RepositoryOf is where the backups of a claim, NAMESPACE/NAME, are; for a folder also
// on which node.
func RepositoryOf(s *corev1.Secret, claim string) (r *messages.Repository, node string, err error) {
	value := func(key string) string { return strings.TrimSpace(string(s.Data[key])) }
	wrong := func(key string, err error) error {
		return fmt.Errorf("repository %s: %s: %w", strings.TrimPrefix(s.Name, RepositoryPrefix), key, err)
	}
	r = &messages.Repository{Key: value(Key)}
	if r.Key == "" {
		return nil, "", wrong(Key, errors.New("it is empty, and backups are sealed with it"))
	}
	claim = path.Clean("/" + claim)
	node, rest, _ := strings.Cut(value(Location), ":")
	if node != "" && path.IsAbs(rest) && !strings.HasPrefix(rest, "//") {
		r.Place = &messages.Repository_Folder{Folder: path.Join(rest, claim)}
		return r, node, nil
	}
	u, err := url.Parse(rest)
	if err != nil || node != "s3" || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || u.RawQuery != "" || strings.Trim(u.Path, "/") == "" {
		return nil, "", wrong(Location, errLocation)
	}
	if value(AccessKey) == "" || value(SecretKey) == "" {
		return nil, "", wrong(AccessKey, errors.New("S3 needs it and secretKey: make the repository with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY set"))
	}
	bucket, prefix, _ := strings.Cut(strings.Trim(u.Path, "/"), "/")
	r.Place = &messages.Repository_Bucket{Bucket: &messages.Bucket{
		Endpoint: u.Host, Plain: u.Scheme == "http", Name: bucket, Prefix: path.Join("/", prefix, claim)[1:] + "/",
		Region: value(Region), AccessKey: value(AccessKey), SecretKey: value(SecretKey),
	}}
	return r, "", nil
}
