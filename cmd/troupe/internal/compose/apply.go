package compose

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

var dryRun = []string{metav1.DryRunAll}

// apply creates or updates one of the project's objects, and reports a change.
func (t *target) apply(ctx context.Context, desired *object) error {
	objects := t.objects(desired.GetKind())
	// A build or an import can have taken long since the preflight checks.
	before, err := objects.Get(ctx, desired.GetName(), metav1.GetOptions{})
	var outcome string
	switch {
	case apierrors.IsNotFound(err):
		outcome = "created"
	case err != nil:
		return fmt.Errorf("read %s: %w", keyOf(desired), err)
	case !t.owns(before):
		return t.foreignError(before)
	case mustRecreate(before, desired):
		if err := t.remove(ctx, before, nil); err != nil {
			return err
		}
		outcome = "created"
	}
	after, err := t.write(ctx, desired, nil)
	if err != nil {
		return fmt.Errorf("apply %s: %w", keyOf(desired), err)
	}
	if outcome != "" || !sameContent(before, after) {
		t.report("%s %s", keyOf(desired), cmp.Or(outcome, "configured"))
	}
	return nil
}

func (t *target) applyAll(ctx context.Context, objects []*object) error {
	for _, o := range objects {
		if err := t.apply(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

func (t *target) foreignError(o *object) error {
	remedy := "delete it, or choose another namespace with --namespace"
	if o.GetKind() == kindPVC {
		remedy = `declare the volume with "external: true", or choose another namespace with --namespace`
	}
	return fmt.Errorf("%s exists in namespace %s, but does not belong to project %s: %s", keyOf(o), t.namespace, t.projectName, remedy)
}

// mustRecreate reports whether no update can turn live into desired.
func mustRecreate(live, desired *object) bool {
	switch kind := live.GetKind(); {
	case kind == kindPVC:
		return false
	case live.GetDeletionTimestamp() != nil:
		return true
	case repeatsContainerPort(live), repeatsContainerPort(desired):
		return !createdFrom(live, desired) || jobHas(live, batchv1.JobFailed)
	case kind == kindService:
		isHeadless := func(o *object) bool { return decode[corev1.Service](o).Spec.ClusterIP == corev1.ClusterIPNone }
		return isHeadless(live) != isHeadless(desired)
	case kind == kindJob:
		version := func(o *object) string {
			return o.GetAnnotations()[convert.ChecksumAnnotation] + templateOf(o).Annotations[inputsAnnotation]
		}
		return version(live) != version(desired) || jobHas(live, batchv1.JobFailed)
	}
	return false
}

// sameContent ignores the status and the metadata that the server maintains.
func sameContent(a, b *object) bool {
	content := func(o *object) map[string]any {
		fields := maps.Clone(o.Object)
		fields["metadata"], fields["status"] = []any{o.GetLabels(), o.GetAnnotations()}, nil
		return fields
	}
	return reflect.DeepEqual(content(a), content(b))
}
