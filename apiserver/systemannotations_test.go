package apiserver_test

import (
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/dnsport"
	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/cluster/features"
)

// Troupe keeps cluster state in annotations of kube-system: the image catalog, the required features and the DNS port.
// A write that omits them or has stale values succeeds, but they stay as stored. A client can still set the DNS port,
// and remove a damaged catalog.
func TestClientsCannotLoseTheAnnotationsOfKubeSystem(t *testing.T) {
	t.Parallel()
	s := apiservertest.Start(t, nil)
	s.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceSystem}})
	ctx, namespaces := t.Context(), s.Client("application/json").CoreV1().Namespaces()
	patch := func(annotations string) (*corev1.Namespace, error) {
		return namespaces.Patch(ctx, metav1.NamespaceSystem, types.MergePatchType, []byte(`{"metadata": {"annotations": `+annotations+`}}`), metav1.PatchOptions{})
	}
	store := func(annotations map[string]string) {
		before, err := namespaces.Get(ctx, metav1.NamespaceSystem, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		after := before.DeepCopy()
		after.Annotations = annotations
		s.Change(command.Replace(before, after))
	}
	if got, err := patch(`{"` + imagecatalog.Annotation + `": "{}", "own": "1"}`); err != nil || !reflect.DeepEqual(got.Annotations, map[string]string{"own": "1"}) {
		t.Errorf("adding a catalog: %v, %v", got.Annotations, err)
	}

	stored := map[string]string{imagecatalog.Annotation: `{"id":"new"}`, features.Annotation: string(features.CARotation + "," + features.UserNamespaces)}
	stored[dnsport.Annotation] = "true"
	stored[ingressnet.StandardAnnotation] = "true"
	store(stored)
	export := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{
		Name: metav1.NamespaceSystem, Annotations: map[string]string{imagecatalog.Annotation: `{"id":"old"}`, features.Annotation: string(features.UserNamespaces)},
	}}
	bare := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceSystem}, Status: corev1.NamespaceStatus{Phase: corev1.NamespaceActive}}
	for name, write := range map[string]func() (*corev1.Namespace, error){
		"an old export": func() (*corev1.Namespace, error) { return namespaces.Update(ctx, export, metav1.UpdateOptions{}) },
		"a replace":     func() (*corev1.Namespace, error) { return namespaces.Update(ctx, bare, metav1.UpdateOptions{}) },
		"the status":    func() (*corev1.Namespace, error) { return namespaces.UpdateStatus(ctx, bare, metav1.UpdateOptions{}) },
		"finalize":      func() (*corev1.Namespace, error) { return namespaces.Finalize(ctx, bare, metav1.UpdateOptions{}) },
		"a patch":       func() (*corev1.Namespace, error) { return patch("null") },
	} {
		if got, err := write(); err != nil || !reflect.DeepEqual(got.Annotations, stored) {
			t.Errorf("%s: got %v, %v; want the stored annotations", name, got.Annotations, err)
		}
	}

	if got, err := patch(`{"` + dnsport.Annotation + `": "false"}`); err != nil || dnsport.IsStandard(got) {
		t.Errorf("changing the DNS port: %v, %v", got.Annotations, err)
	}

	store(map[string]string{imagecatalog.Annotation: "{"})
	if got, err := patch("null"); err != nil || len(got.Annotations) != 0 {
		t.Errorf("removing an invalid catalog: %v, %v", got.Annotations, err)
	}
}
