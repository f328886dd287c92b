package manifestcheck

import (
	"context"
	"errors"
	"fmt"
	"maps"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/jsonmergepatch"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes/scheme"

	"github.com/troupe-sh/troupe/api"
)

// send makes the request that "troupe apply" makes for o. kubectl's own code is not linked into the agent.
func (a *applier) send(ctx context.Context, client dynamic.ResourceInterface, key api.Key, o *unstructured.Unstructured, dryRun bool) error {
	if key.Name == "" && o.GetGenerateName() != "" {
		return errors.New(`metadata.generateName: "troupe apply" needs a name: set metadata.name, or use "troupe create"`)
	}
	_, exists := a.cluster.agent.Replica().Get(key)
	if exists && (o.GetUID() != "" || o.GetResourceVersion() != "") {
		_ = runAdmission(ctx, client, key) // for the warnings that "troupe apply" prints before it fails
		return errors.New("the cluster already has an object of this name, with another UID and resourceVersion: leave this object out, or remove these fields")
	}
	options := metav1.PatchOptions{FieldManager: "kubectl", FieldValidation: metav1.FieldValidationStrict}
	if dryRun {
		options.DryRun = []string{metav1.DryRunAll}
	}
	if a.serverSide {
		text, err := o.MarshalJSON()
		if err == nil {
			_, err = client.Patch(ctx, key.Name, types.ApplyPatchType, text, options)
		}
		return err
	}
	o, err := withLastApplied(o)
	if err != nil {
		return err
	}
	if !exists {
		o.SetResourceVersion("")
		removeNulls(o.Object)
		_, err := client.Create(ctx, o, metav1.CreateOptions{DryRun: options.DryRun, FieldValidation: options.FieldValidation})
		return err
	}
	stored, err := client.Get(ctx, key.Name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	patchType, patch, err := threeWayPatch(stored, o)
	if err == nil {
		_, err = client.Patch(ctx, key.Name, patchType, patch, options)
	}
	return err
}

// runAdmission sends an empty patch as a dry run, which fetches the warnings about a stored object.
func runAdmission(ctx context.Context, client dynamic.ResourceInterface, key api.Key) error {
	_, err := client.Patch(ctx, key.Name, types.MergePatchType, []byte("{}"), metav1.PatchOptions{DryRun: []string{metav1.DryRunAll}})
	return err
}

// withLastApplied returns a copy of o with the annotation in which a client-side apply records the whole object.
func withLastApplied(o *unstructured.Unstructured) (*unstructured.Unstructured, error) {
	o = o.DeepCopy()
	annotations := labels.Merge(o.GetAnnotations(), nil) // never nil
	delete(annotations, corev1.LastAppliedConfigAnnotation)
	fitsWithout := validation.ValidateAnnotationsSize(annotations) == nil
	o.SetAnnotations(annotations)
	text, err := o.MarshalJSON()
	if err != nil {
		return nil, err
	}
	annotations[corev1.LastAppliedConfigAnnotation] = string(text)
	if fitsWithout && validation.ValidateAnnotationsSize(annotations) != nil {
		return nil, fmt.Errorf(`metadata.annotations: Too long: "troupe apply" copies the object into an annotation, which is limited to %d bytes: apply and check it with --server-side`, validation.TotalAnnotationSizeLimitB)
	}
	o.SetAnnotations(annotations)
	return o, nil
}

func removeNulls(value any) {
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			removeNulls(item)
		}
	case map[string]any:
		maps.DeleteFunc(value, func(_ string, item any) bool {
			removeNulls(item)
			return item == nil
		})
	}
}

// threeWayPatch returns the patch that sets the fields of desired, and removes the others of the previous apply.
func threeWayPatch(stored, desired *unstructured.Unstructured) (types.PatchType, []byte, error) {
	previous := []byte(stored.GetAnnotations()[corev1.LastAppliedConfigAnnotation])
	current, storedErr := stored.MarshalJSON()
	modified, desiredErr := desired.MarshalJSON()
	if err := errors.Join(storedErr, desiredErr); err != nil {
		return "", nil, err
	}
	typed, err := scheme.Scheme.New(desired.GroupVersionKind())
	if err != nil { // a custom resource has no merge keys
		patch, err := jsonmergepatch.CreateThreeWayJSONMergePatch(previous, modified, current)
		return types.MergePatchType, patch, err
	}
	mergeKeys, err := strategicpatch.NewPatchMetaFromStruct(typed)
	if err != nil {
		return "", nil, err
	}
	const overwrite = true
	patch, err := strategicpatch.CreateThreeWayMergePatch(previous, modified, current, mergeKeys, overwrite)
	return types.StrategicMergePatchType, patch, err
}
