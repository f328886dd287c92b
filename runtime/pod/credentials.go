package pod

import (
	"encoding/json"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/kubernetes/pkg/credentialprovider"
	"k8s.io/kubernetes/pkg/credentialprovider/secrets"
	"k8s.io/kubernetes/pkg/util/parsers"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Keyring is what a machine shows registries on behalf of every pod. The nil
// one holds nothing.
type Keyring struct {
	ring credentialprovider.BasicDockerKeyring
}

// ParseKeyring reads what docker's config.json holds. It is wrong as a whole if
// a registry of it has no name and password there: an image would be missing
// later, and nobody know why.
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
	if slices.Sort(empty); len(empty) > 0 {
		return nil, fmt.Errorf("no username and password for %q: credential helpers and identity tokens are not supported, so set \"auth\" for that registry", empty)
	}
	k := &Keyring{}
	k.ring.Add(nil, c.Auths)
	return k, nil
}

// Credentials are what a pod's secrets, and then the machine's keys, hold for an
// image, the most specific of each first; the zero Auth alone if they hold
// nothing. Secrets of other types count for nothing.
func Credentials(image string, held []*corev1.Secret, keys *Keyring) ([]container.Auth, error) {
	nobody := []container.Auth{{}}
	repository, _, _, err := parsers.ParseImageName(image)
	if err != nil {
		return nobody, nil // the runtime says what is wrong with it
	}
	var copies []corev1.Secret
	for _, s := range held {
		copies = append(copies, *s)
	}
	machine := &credentialprovider.BasicDockerKeyring{}
	if keys != nil {
		machine = &keys.ring
	}
	keyring, err := secrets.MakeDockerKeyring(copies, machine)
	if err != nil {
		return nobody, fmt.Errorf("read the pod's imagePullSecrets: %w", err)
	}
	found, ok := keyring.Lookup(repository)
	if !ok {
		return nobody, nil
	}
	var all []container.Auth
	for _, f := range found {
		if a := (container.Auth{Username: f.Username, Password: f.Password}); !slices.Contains(all, a) {
			all = append(all, a)
		}
	}
	return all, nil
}
