package pod

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/kubernetes/pkg/credentialprovider"
	"k8s.io/kubernetes/pkg/credentialprovider/secrets"
	"k8s.io/kubernetes/pkg/util/parsers"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Keyring holds a node's image registry credentials, which apply to every pod. A nil Keyring is empty.
type Keyring struct {
	ring credentialprovider.BasicDockerKeyring
	// mirrors is ring without Docker Hub's entry, which a lookup returns for every host without a dot or a port.
	mirrors credentialprovider.BasicDockerKeyring
}

// ParseKeyring parses a Docker config.json. It rejects the whole file if a registry lacks a username or password,
// because a later pull would otherwise fail with no obvious cause.
func ParseKeyring(config []byte) (*Keyring, error) {
	var c credentialprovider.DockerConfigJSON
	if err := json.Unmarshal(config, &c); err != nil {
		return nil, fmt.Errorf("not a valid Docker config.json: %w", err)
	}
	var empty []string
	for registry, login := range c.Auths {
		if login.Username == "" || login.Password == "" {
			empty = append(empty, registry)
		}
	}
	if len(empty) > 0 {
		slices.Sort(empty)
		return nil, fmt.Errorf("no username and password for %q: credential helpers and identity tokens are not supported, so set \"auth\" for that registry", empty)
	}
	k := &Keyring{}
	k.ring.Add(nil, c.Auths) // nil: the credentials come from no Secret or ServiceAccount
	maps.DeleteFunc(c.Auths, func(registry string, _ credentialprovider.DockerConfigEntry) bool {
		return strings.Contains(registry, "index.docker.io")
	})
	k.mirrors.Add(nil, c.Auths)
	return k, nil
}

// Credentials returns the credentials to try for an image: those of pullSecrets, then the node's keys, each with
// the most specific first. If none match, it returns one zero Auth. It ignores Secrets that are not Docker
// configurations.
func Credentials(image string, pullSecrets []*corev1.Secret, keys *Keyring) ([]container.Auth, error) {
	anonymous := []container.Auth{{}}
	repository, _, _, err := parsers.ParseImageName(image)
	if err != nil {
		return anonymous, nil // the runtime reports the invalid name
	}
	var copies []corev1.Secret
	for _, s := range pullSecrets {
		copies = append(copies, *s)
	}
	nodeKeyring := &credentialprovider.BasicDockerKeyring{}
	if keys != nil {
		nodeKeyring = &keys.ring
	}
	keyring, err := secrets.MakeDockerKeyring(copies, nodeKeyring)
	if err != nil {
		return anonymous, fmt.Errorf("read the pod's imagePullSecrets: %w", err)
	}
	found, ok := keyring.Lookup(repository)
	if !ok {
		return anonymous, nil
	}
	var all []container.Auth
	for _, f := range found {
		if a := (container.Auth{Username: f.Username, Password: f.Password}); !slices.Contains(all, a) {
			all = append(all, a)
		}
	}
	return all, nil
}
