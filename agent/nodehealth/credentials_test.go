package nodehealth

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/kubeversion"
	"github.com/troupe-sh/troupe/cluster/issuer"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

func TestExpiriesAreWarnings(t *testing.T) {
	secret := &corev1.Secret{Data: must.Get(new(issuer.Issuer).NewCA(now))(t).Data()}
	localCA := func(left time.Duration) *messages.Reason { return LocalCA(secret, now.Add(3650*day-left)) }
	for _, c := range []struct {
		name   string
		reason *messages.Reason
		want   string
	}{
		{"an expiring credential", CredentialExpiry(join.Expiry{At: now.Add(day)}, now), "CredentialExpiring!"},
		{"an expired credential", CredentialExpiry(join.Expiry{At: now.Add(-day)}, now), "CredentialExpired!"},
		{"no local CA", LocalCA(nil, now), ""},
		{"a valid local CA", localCA(91 * day), ""},
		{"an expiring local CA", localCA(89 * day), "LocalCAExpiring!"},
		{"an expired local CA", localCA(-day), "LocalCAExpiring!"},
		{"a confirmed version", KubernetesVersion(kubeversion.Latest), ""},
		{"one version behind", KubernetesVersion(kubeversion.Latest - 1), "KubernetesUnconfirmed"},
		{"two versions behind", KubernetesVersion(kubeversion.Latest - 2), "KubernetesUnconfirmed!"},
	} {
		if got := codes(c.reason); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}
