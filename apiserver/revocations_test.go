package apiserver_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
)

// A Secret records that a client certificate is revoked. Changing or deleting it would make the certificate valid
// again, and so would an owner reference, through garbage collection.
func TestClientsCannotUndoARevocation(t *testing.T) {
	t.Parallel()
	const revoked, active, invalid = "troupe-credential-a", "troupe-credential-b", "troupe-credential-c"
	s := apiservertest.Start(t, nil)
	s.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceSystem}})
	ctx, secrets := t.Context(), s.Client("application/json").CoreV1().Secrets(metav1.NamespaceSystem)
	for name, record := range map[string]string{revoked: `{"id": "a", "revoked": "2026-01-01T00:00:00Z"}`, active: `{"id": "b"}`, invalid: "{"} {
		if _, err := secrets.Create(ctx, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name}, StringData: map[string]string{"record.json": record}}, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	patch := func(text string) error {
		_, err := secrets.Patch(ctx, revoked, types.MergePatchType, []byte(text), metav1.PatchOptions{})
		return err
	}
	for what, err := range map[string]error{
		"a label":                    patch(`{"metadata": {"labels": {"a": "b"}}}`),
		"deleting an active record":  secrets.Delete(ctx, active, metav1.DeleteOptions{}),
		"deleting an invalid record": secrets.Delete(ctx, invalid, metav1.DeleteOptions{}),
	} {
		if err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
	for what, err := range map[string]error{
		"an owner":     patch(`{"metadata": {"ownerReferences": [{"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "1"}]}}`),
		"other data":   patch(`{"stringData": {"record.json": "{}"}}`),
		"deleting it":  secrets.Delete(ctx, revoked, metav1.DeleteOptions{}),
		"deleting all": secrets.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}),
	} {
		if !apierrors.IsForbidden(err) {
			t.Errorf("%s: got %v, want Forbidden", what, err)
		}
	}
}
