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
	read := &recordingValidator{Schema: o.Validator}
	o.Validator = read
	finish := o.PostProcessorFn
	o.PostProcessorFn = nil
	failed := o.Run()
	if failed == nil {
		return finish()
	}
	first, err := o.GetObjects() // cached from the first pass
	if err != nil {
		return failed
	}
	late, others := read.deferred(first, failed)
	if len(late) == 0 || !waitForKinds(o.Mapper, late) {
		return failed
	}
	b := f.NewBuilder().Unstructured().Schema(read.Schema).ContinueOnError().NamespaceParam(o.Namespace).DefaultNamespace()
	if o.EnforceNamespace {
		b.RequireNamespace()
	}
	var text bytes.Buffer
	for _, d := range late {
		text.Write(d.text)
	}
	rest, err := b.Stream(&text, "objects of new kinds").LabelSelectorParam(o.Selector).Flatten().Do().Infos()
	if err != nil {
		others = append(others, err)
	}
	if len(rest) > 0 {
		o.SetObjects(rest)
		if err := o.Run(); err != nil {
			others = append(others, err)
		}
	}
	if len(others) == 1 {
		return others[0]
	}
	if len(others) > 1 {
		return utilerrors.NewAggregate(others)
	}
	o.SetObjects(append(first, rest...))
	return finish()
}

// recordingValidator records the documents that it validates. kubectl offers no other access to objects
// of unknown kinds.
type recordingValidator struct {
	validation.Schema
	all []document
}

type document struct {
	kind schema.GroupVersionKind
	text []byte // JSON
}

// ValidateBytes implements [validation.Schema].
func (d *recordingValidator) ValidateBytes(data []byte) error {
	var is metav1.TypeMeta
	if json.Unmarshal(data, &is) == nil {
		d.all = append(d.all, document{schema.FromAPIVersionAndKind(is.APIVersion, is.Kind), bytes.Clone(data)})
	}
	return d.Schema.ValidateBytes(data)
}

// deferred returns the documents whose CRDs the first pass applied, and the errors of that pass that
// have another cause.
func (d *recordingValidator) deferred(first []*resource.Info, failed error) (late []document, others []error) {
	defined, known := map[schema.GroupKind]bool{}, map[schema.GroupVersionKind]bool{}
	for _, info := range first {
		known[info.Mapping.GroupVersionKind] = true
		u, ok := info.Object.(*unstructured.Unstructured)
		if !ok || info.Mapping.Resource.GroupResource() != crdResource || u.GetUID() == "" { // a CRD without a UID was rejected
			continue
		}
		group, _, _ := unstructured.NestedString(u.Object, "spec", "group")
		kind, _, _ := unstructured.NestedString(u.Object, "spec", "names", "kind")
		defined[schema.GroupKind{Group: group, Kind: kind}] = true
	}
	errs := []error{failed}
	if all := utilerrors.Aggregate(nil); errors.As(failed, &all) {
		errs = utilerrors.Flatten(all).Errors()
	}
	others = slices.DeleteFunc(errs, func(err error) bool {
		var unknown *meta.NoKindMatchError
		return errors.As(err, &unknown) && defined[unknown.GroupKind]
	})
	late = slices.DeleteFunc(d.all, func(d document) bool { return known[d.kind] || !defined[d.kind.GroupKind()] })
	return late, others
}

var crdResource = schema.GroupResource{Group: "apiextensions.k8s.io", Resource: "customresourcedefinitions"}

// waitForKinds reports whether discovery lists the kinds of all docs within discoveryTimeout.
func waitForKinds(kinds meta.RESTMapper, docs []document) bool {
	return wait.PollUntilContextTimeout(context.Background(), discoveryInterval, discoveryTimeout, true, func(context.Context) (bool, error) {
		meta.MaybeResetRESTMapper(kinds)
		for _, d := range docs {
			if _, err := kinds.RESTMapping(d.kind.GroupKind(), d.kind.Version); meta.IsNoMatchError(err) {
				return false, nil
			} else if err != nil {
				return false, err
			}
		}
		return true, nil
	}) == nil
}
