package compose

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apitypes "k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/util/csaupgrade"

	"github.com/troupe-sh/troupe/api/dockercompat"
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
	default:
		if err := t.takeOverFields(ctx, before); err != nil {
			return fmt.Errorf("apply %s: %w", keyOf(desired), err)
		}
	}
	after, err := t.write(ctx, desired, nil)
	if err != nil {
		return fmt.Errorf("apply %s: %w", keyOf(desired), err)
	}
	if outcome != "" || !sameContent(before, after) {
		t.report("%s %s", keyOf(desired), cmp.Or(outcome, "configured"))
	} else if jobHas(after, batchv1.JobComplete) {
		t.report(`%s is unchanged and does not run again: to repeat it, use "troupe compose run --rm SERVICE"`, keyOf(after))
	}
	return nil
}

// takeOverFields makes the project the owner of the fields that "troupe compose convert | troupe apply" has set.
// They would otherwise stay when they leave the plan. Fields that are applied after the first "up" remain the user's.
func (t *target) takeOverFields(ctx context.Context, live *object) error {
	if kind := live.GetKind(); kind == kindPVC || kind == kindJob { // their specs are immutable
		return nil
	}
	if slices.ContainsFunc(live.GetManagedFields(), func(e metav1.ManagedFieldsEntry) bool { return e.Manager == convert.ManagedBy }) {
		return nil
	}
	patch, err := csaupgrade.UpgradeManagedFieldsPatch(live, sets.New("kubectl-client-side-apply"), convert.ManagedBy)
	if err != nil || patch == nil {
		return err
	}
	objects := t.objects(live.GetKind())
	if _, err := objects.Patch(ctx, live.GetName(), apitypes.JSONPatchType, patch, metav1.PatchOptions{}); !apierrors.IsConflict(err) {
		return err
	}
	if live, err = objects.Get(ctx, live.GetName(), metav1.GetOptions{}); err != nil {
		return err
	}
	return t.takeOverFields(ctx, live)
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
		remedy = fmt.Sprintf(`declare the volume with "external: true", or choose another namespace with --namespace; `+
			`if it has the project's data, as after a restore, run "%s"`, t.labelCommand(o))
	}
	return fmt.Errorf("%s exists in namespace %s, but does not belong to project %s: %s", keyOf(o), t.namespace, t.projectName, remedy)
}

// labelCommand returns the command that makes o a part of the project.
func (t *target) labelCommand(o *object) string {
	return fmt.Sprintf("troupe -n %s label %s %s", t.namespace, keyOf(o), strings.ReplaceAll(t.selector.String(), ",", " "))
}

// jobStamps are the pod annotations that "up" adds after a Job's checksum has been computed.
var jobStamps = []string{inputsAnnotation, recreatedAnnotation, pullSecretAnnotation, imageAnnotation, extendedAnnotation, dockercompat.FillAnnotation, dockercompat.FileOwnersAnnotation}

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
			version := o.GetAnnotations()[convert.ChecksumAnnotation]
			for _, name := range jobStamps {
				version += templateOf(o).Annotations[name]
			}
			return version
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
