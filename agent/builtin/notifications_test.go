package builtin

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// A notification destination is a Secret in kube-system. The only node declares no optional features, so admission
// refuses a new destination (old is nil), but allows updates and deletions (updated is nil). want is a part of the
// error, which must never quote a secret value ("hidden"). The user is always an administrator.
func TestDestinationsInAClusterWithAnOlderNode(t *testing.T) {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "old"}}
	node.Status.NodeInfo.KubeletVersion, node.Status.DeclaredFeatures = "v1.36.8+troupe.v0.1.0", features.With()
	value, err := api.Encode(node)
	if err != nil {
		t.Fatal(err)
	}
	replica, err := journal.NewState(api.Decode).Apply(1, journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}, Changes: []journal.Change{{Key: api.KeyOf(node), Value: value}}})
	if err != nil {
		t.Fatal(err)
	}
	with := func(key, value string) *core.Secret {
		s := notify.NewSecret("ops", map[string]string{notify.KeyURL: "https://hook.test/hidden"})
		s.Data[key] = []byte(value)
		return &core.Secret{ObjectMeta: s.ObjectMeta, Type: core.SecretType(s.Type), Data: s.Data}
	}
	valid := with(notify.KeyFormat, notify.Slack)
	for i, c := range []struct {
		old, updated *core.Secret
		want         string
	}{
		{nil, valid, "node old does not support notifications"},
		{valid, valid, ""},
		{valid, nil, ""},
		{nil, &core.Secret{}, ""},
		{valid, with(notify.KeyURL, "hook.test/hidden"), "the URL must"},
		{valid, with(notify.KeyURL, "https://hook.test/hidden%zz"), "the URL must"},
		{valid, with(notify.KeyToken, "hidden\nline"), "the token must"},
		{valid, with(notify.KeyFormat, "hidden"), "format must"},
		{valid, with(notify.KeyMinSeverity, "info"), "min-severity must"},
		{valid, with(notify.KeyDashboardURL, "https://ann:hidden@troupe.test"), "dashboard-url must"},
		{valid, with(notify.KeyInterval, "1s"), "at least 20s"},
		{valid, with(notify.KeyInterval, "5m"), "only to the format ping"},
	} {
		req := kadmission.NewAttributesRecord(c.updated, c.old, core.Kind("Secret").WithVersion("v1"), metav1.NamespaceSystem, valid.Name,
			core.Resource("secrets").WithVersion("v1"), "", kadmission.Update, nil, false, nil)
		err := checkDestination(req, replica, func(user.Info) bool { return true })
		if (err == nil) != (c.want == "") || err != nil && (!strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "hidden")) {
			t.Errorf("case %d: got %v, want %q", i, err, c.want)
		}
	}
}
