package compose

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/messages"
)

// pullSecretAnnotation of a pod template names the project's pull Secret. Unlike imagePullSecrets, which a webhook
// can extend, it shows whether a Job must be re-created.
const pullSecretAnnotation = "compose.troupe.sh/pull-secret"

// dockerConfig is the content of a pull Secret.
type dockerConfig struct {
	Auths map[string]registryLogin `json:"auths"` // by registry or repository
}

type registryLogin struct {
	Username string `json:"username"`
	Password string `json:"password"`
}

func (t *target) pullSecretKey() key {
	return key{"Secret", convert.Name(t.projectName) + "-registry-auth"}
}

// planRegistryAuth adds the project's pull Secret to the plan, if it has any logins. Only --with-registry-auth changes them.
func (u *up) planRegistryAuth(ctx context.Context) error {
	logins, err := u.storedLogins()
	if err != nil {
		return err
	}
	if u.withRegistryAuth {
		if err := u.addLocalLogins(ctx, logins); err != nil {
			return err
		}
	}
	if len(logins) == 0 {
		return nil
	}
	secret, err := u.pullSecret(logins)
	if err != nil {
		return err
	}
	u.plan.Shared = append(u.plan.Shared, secret)
	for _, s := range u.plan.Services {
		if !u.usesPullSecret(s, logins) {
			continue
		}
		if err := setPodAnnotation(s.Workload, pullSecretAnnotation, secret.GetName()); err != nil {
			return err
		}
		references := []any{map[string]any{"name": secret.GetName()}}
		if err := unstructured.SetNestedSlice(s.Workload.Object, references, "spec", "template", "spec", "imagePullSecrets"); err != nil {
			return err
		}
	}
	return nil
}

// storedLogins returns the logins in the project's pull Secret.
func (t *target) storedLogins() (map[string]registryLogin, error) {
	var config dockerConfig
	if live := t.existing[t.pullSecretKey()]; live != nil && t.owns(live) {
		if err := json.Unmarshal(decode[corev1.Secret](live).Data[corev1.DockerConfigJsonKey], &config); err != nil {
			return nil, fmt.Errorf("read %s: %w: delete it, and add --with-registry-auth", keyOf(live), err)
		}
	}
	if config.Auths == nil {
		return map[string]registryLogin{}, nil
	}
	return config.Auths, nil
}

// addLocalLogins adds what "docker login" or "podman login" has saved for the registries of the plan's images.
func (u *up) addLocalLogins(ctx context.Context, logins map[string]registryLogin) error {
	found := false
	for _, s := range u.plan.Services {
		image, err := name.ParseReference(u.file.Services[s.Name].Image)
		if err != nil { // the service only has a "build" section
			continue
		}
		registry := image.Context().Registry
		login, err := localLogin(ctx, registry)
		scope := registry.Name()
		if err == nil && login.Password == "" { // Podman can log in to a single repository
			scope = image.Context().Name()
			login, err = localLogin(ctx, image.Context())
		}
		if err != nil {
			return fmt.Errorf(`read the saved credentials for %s: %w: repeat "docker login", or omit --with-registry-auth`, registry, err)
		}
		if login.Password != "" {
			logins[scope] = login
			found = true
		}
	}
	if !found {
		u.warn(`--with-registry-auth found no credentials for the services' registries: run "docker login" as this user, or set DOCKER_CONFIG`)
	}
	return nil
}

func localLogin(ctx context.Context, scope authn.Resource) (registryLogin, error) {
	authenticator, err := authn.Resolve(ctx, authn.DefaultKeychain, scope)
	if err != nil {
		return registryLogin{}, err
	}
	saved, err := authn.Authorization(ctx, authenticator)
	if err != nil {
		return registryLogin{}, err
	}
	if saved.IdentityToken != "" { // containerd takes a password without a user name as such a token
		return registryLogin{Password: saved.IdentityToken}, nil
	}
	return registryLogin{Username: saved.Username, Password: saved.Password}, nil
}

func (t *target) pullSecret(logins map[string]registryLogin) (*object, error) {
	config, err := json.Marshal(dockerConfig{Auths: logins})
	if err != nil {
		return nil, err
	}
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(&corev1.Secret{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"},
		ObjectMeta: metav1.ObjectMeta{Namespace: t.namespace, Name: t.pullSecretKey().name, Labels: t.selector},
		Type:       corev1.SecretTypeDockerConfigJson,
		Data:       map[string][]byte{corev1.DockerConfigJsonKey: config},
	})
	return &object{Object: fields}, err
}

// usesPullSecret reports whether a service's pods refer to the Secret. Without the flag, none is replaced only for that.
func (u *up) usesPullSecret(s convert.Service, logins map[string]registryLogin) bool {
	imageName := u.file.Services[s.Name].Image
	image, err := name.ParseReference(imageName)
	if err != nil {
		return false
	}
	if cmp.Or(logins[image.Context().RegistryStr()], logins[image.Context().Name()]) == (registryLogin{}) {
		return false
	}
	live := u.existing[keyOf(s.Workload)]
	if u.withRegistryAuth || live == nil {
		return true
	}
	pod := templateOf(live)
	keepsImage := slices.ContainsFunc(pod.Spec.Containers, func(c corev1.Container) bool { return imageNameOf(pod.Annotations, c) == imageName })
	return !keepsImage || slices.Contains(pod.Spec.ImagePullSecrets, corev1.LocalObjectReference{Name: u.pullSecretKey().name})
}

// withLoginAdvice names the flag after a failed pull, because a Compose file has no key for imagePullSecrets.
// Many registries respond alike to a private image and to a missing one.
func withLoginAdvice(err error, reason *messages.Reason) error {
	if reason == nil || rootcause.Of(reason).Code != catalog.ImagePullFailed {
		return err
	}
	return fmt.Errorf("%w\n%s", err, loginAdvice)
}

const loginAdvice = `if the image is private, run "docker login", and then "up" with --with-registry-auth, which sets imagePullSecrets`
