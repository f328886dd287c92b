package kubectl

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/resource"
	"k8s.io/kubectl/pkg/cmd/apply"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/validation"
)

// prunable is kubectl's default for --prune-allowlist. Passing it explicitly avoids a
// deprecation warning that kubectl would log on every prune.
var prunable = []string{
	"core/v1/ConfigMap", "core/v1/Endpoints", "core/v1/PersistentVolumeClaim", "core/v1/Pod",
	"core/v1/ReplicationController", "core/v1/Secret", "core/v1/Service", "batch/v1/Job", "batch/v1/CronJob",
	"networking.k8s.io/v1/Ingress", "apps/v1/DaemonSet", "apps/v1/Deployment", "apps/v1/ReplicaSet",
	"apps/v1/StatefulSet", "core/v1/Namespace", "core/v1/PersistentVolume",
}

// NewApply is kubectl's apply, extended to apply a CRD and its objects in one call.
func NewApply(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := apply.NewCmdApply("troupe", f, streams)
	flags := apply.NewApplyFlags(streams) // NewCmdApply does not expose its own
	cmd.ResetFlags()
	flags.AddFlags(cmd)
	cmd.Run = func(cmd *cobra.Command, args []string) {
		if cmdutil.GetFlagBool(cmd, "prune") && !cmd.Flags().Changed("prune-allowlist") && !cmd.Flags().Changed("applyset") {
			flags.PruneAllowlist = prunable
		}
		o, err := flags.ToOptions(f, cmd, "troupe", args)
		cmdutil.CheckErr(err)
		cmdutil.CheckErr(o.Validate())
		cmdutil.CheckErr(applyWithCRDs(f, o))
	}
	return cmd
}

const (
	discoveryTimeout  = 10 * time.Second // until a new CRD is served
	discoveryInterval = 50 * time.Millisecond
)

// applyWithCRDs runs kubectl's apply, which resolves all kinds before it writes any object. A second
// pass applies the custom resources that failed because their CRDs are in the same manifests.
func applyWithCRDs(f cmdutil.Factory, o *apply.ApplyOptions) error {
	if o.DryRunStrategy != cmdutil.DryRunNone || o.ApplySet != nil { // a dry run creates no CRD, and an ApplySet needs a single pass
		return o.Run()
	}
	recorder := &recordingValidator{Schema: o.Validator}
	o.Validator = recorder
	// The post-processor prints and prunes, so it must wait until both passes are done.
	postProcess := o.PostProcessorFn
	o.PostProcessorFn = nil
	firstPassErr := o.Run()
	if firstPassErr == nil {
		return postProcess()
	}
	firstPass, err := o.GetObjects() // cached from the first pass
	if err != nil {
		return firstPassErr
	}
	retryDocs, otherErrs := recorder.documentsToRetry(firstPass, firstPassErr)
	if len(retryDocs) == 0 || !waitForKinds(o.Mapper, retryDocs) {
		return firstPassErr
	}
	b := f.NewBuilder().Unstructured().Schema(recorder.Schema).ContinueOnError().NamespaceParam(o.Namespace).DefaultNamespace()
	if o.EnforceNamespace {
		b.RequireNamespace()
	}
	var text bytes.Buffer
	for _, d := range retryDocs {
		text.Write(d.text)
	}
	secondPass, err := b.Stream(&text, "objects of new kinds").LabelSelectorParam(o.Selector).Flatten().Do().Infos()
	if err != nil {
		otherErrs = append(otherErrs, err)
	}
	if len(secondPass) > 0 {
		o.SetObjects(secondPass)
		if err := o.Run(); err != nil {
			otherErrs = append(otherErrs, err)
		}
	}
	if len(otherErrs) == 1 {
		return otherErrs[0]
	}
	if len(otherErrs) > 1 {
		return utilerrors.NewAggregate(otherErrs)
	}
	o.SetObjects(append(firstPass, secondPass...))
	return postProcess()
}

// recordingValidator records the documents that it validates. kubectl offers no other access to objects
// of unknown kinds.
type recordingValidator struct {
	validation.Schema
	documents []document
}

type document struct {
	kind schema.GroupVersionKind
	text []byte // JSON
}

// ValidateBytes implements [validation.Schema].
func (d *recordingValidator) ValidateBytes(data []byte) error {
	var typeMeta metav1.TypeMeta
	if json.Unmarshal(data, &typeMeta) == nil {
		d.documents = append(d.documents, document{schema.FromAPIVersionAndKind(typeMeta.APIVersion, typeMeta.Kind), bytes.Clone(data)})
	}
	return d.Schema.ValidateBytes(data)
}

// documentsToRetry returns the documents whose CRDs the first pass applied, and the errors of that pass that
// have another cause.
func (d *recordingValidator) documentsToRetry(firstPass []*resource.Info, firstPassErr error) (retryDocs []document, otherErrs []error) {
	definedByCRD := map[schema.GroupKind]bool{}
	alreadyServed := map[schema.GroupVersionKind]bool{}
	for _, info := range firstPass {
		alreadyServed[info.Mapping.GroupVersionKind] = true
		u, ok := info.Object.(*unstructured.Unstructured)
		if !ok || info.Mapping.Resource.GroupResource() != crdResource || u.GetUID() == "" { // a CRD without a UID was rejected
			continue
		}
		group, _, _ := unstructured.NestedString(u.Object, "spec", "group")
		kind, _, _ := unstructured.NestedString(u.Object, "spec", "names", "kind")
		definedByCRD[schema.GroupKind{Group: group, Kind: kind}] = true
	}
	errs := []error{firstPassErr}
	if all, ok := errors.AsType[utilerrors.Aggregate](firstPassErr); ok {
		errs = utilerrors.Flatten(all).Errors()
	}
	otherErrs = slices.DeleteFunc(errs, func(err error) bool {
		var unknown *meta.NoKindMatchError
		return errors.As(err, &unknown) && definedByCRD[unknown.GroupKind]
	})
	retryDocs = slices.DeleteFunc(d.documents, func(d document) bool { return alreadyServed[d.kind] || !definedByCRD[d.kind.GroupKind()] })
	return retryDocs, otherErrs
}

var crdResource = schema.GroupResource{Group: "apiextensions.k8s.io", Resource: "customresourcedefinitions"}

// waitForKinds reports whether discovery lists the kinds of all docs within discoveryTimeout.
func waitForKinds(kinds meta.RESTMapper, docs []document) bool {
	allServed := func(context.Context) (bool, error) {
		meta.MaybeResetRESTMapper(kinds)
		for _, d := range docs {
			if _, err := kinds.RESTMapping(d.kind.GroupKind(), d.kind.Version); meta.IsNoMatchError(err) {
				return false, nil
			} else if err != nil {
				return false, err
			}
		}
		return true, nil
	}
	const immediate = true
	err := wait.PollUntilContextTimeout(context.Background(), discoveryInterval, discoveryTimeout, immediate, allServed)
	return err == nil
}
