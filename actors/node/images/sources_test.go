package images

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

func TestARenewedSecretKeepsItsImage(t *testing.T) {
	const name = "registry.test/app:1"
	withSecret := func(namespace string, uid types.UID, token string) *request {
		secret := &corev1.Secret{Type: corev1.SecretTypeDockercfg, Data: map[string][]byte{
			corev1.DockerConfigKey: []byte(`{"registry.test": {"username": "ci", "password": "` + token + `"}}`),
		}}
		secret.UID = uid
		return new(images).tenantRequest(nil, pod.ProvideImage{Name: name, Namespace: namespace, Secrets: []*corev1.Secret{secret}})
	}
	img := container.Image{Pulled: map[string][]string{name: {container.Auth{Username: "ci", Password: "first"}.Fingerprint()}}}
	for _, req := range []*request{withSecret("a", "1", "first"), withSecret("a", "2", "wrong")} {
		img.Pulled[name] = append(img.Pulled[name], unrecordedSources(req, img)...)
	}
	for what, c := range map[string]struct {
		req  *request
		want bool
	}{
		"the renewed Secret":           {withSecret("a", "1", "second"), true},
		"another Secret":               {withSecret("a", "2", "second"), false},
		"its UID in another namespace": {withSecret("b", "1", "second"), false},
	} {
		if got := usable(c.req, img); got != c.want {
			t.Errorf("%s: usable is %t, want %t", what, got, c.want)
		}
	}
}

func TestOnlyNodeCredentialsAreLookedUpByHost(t *testing.T) {
	node, both := container.Auth{Username: "node"}, container.Auth{Username: "both"}
	p := pull{logins: []login{{"secret", both}, {nodeSource, both}, {nodeSource, node}}}
	for auth, want := range map[container.Auth]bool{{}: true, node: true, both: false, {Provider: "ecr"}: false} {
		if got := p.usesNodeLogins(auth); got != want {
			t.Errorf("%+v: got %t, want %t", auth, got, want)
		}
	}
}
