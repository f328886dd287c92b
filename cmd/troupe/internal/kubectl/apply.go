package kubectl

import (
	"context"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/resource"
	"k8s.io/kubectl/pkg/cmd/apply"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/manifestfiles"
)

// prunable is kubectl's default for --prune-allowlist. Passing it explicitly avoids a
// deprecation warning that kubectl would log on every prune.
var prunable = []string{
	"core/v1/ConfigMap", "core/v1/Endpoints", "core/v1/PersistentVolumeClaim", "core/v1/Pod",
	"core/v1/ReplicationController", "core/v1/Secret", "core/v1/Service", "batch/v1/Job", "batch/v1/CronJob",
	"networking.k8s.io/v1/Ingress", "apps/v1/DaemonSet", "apps/v1/Deployment", "apps/v1/ReplicaSet",
	"apps/v1/StatefulSet", "core/v1/Namespace", "core/v1/PersistentVolume",
}

// NewApply is kubectl's apply, extended to apply a CRD and its objects in one call, and to refuse files
// that it would misread.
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
		cmdutil.CheckErr(applyWithCRDs(cmd.Context(), f, o))
	}
	return cmd
}

const (
	discoveryTimeout  = 10 * time.Second // until a new CRD is served
	discoveryInterval = 50 * time.Millisecond
)

// applyWithCRDs runs kubectl's apply, which resolves all kinds before it writes any object. A second
// pass applies the custom resources that failed because their CRDs are in the same manifests.
func applyWithCRDs(ctx context.Context, f cmdutil.Factory, o *apply.ApplyOptions) error {
	files, rest := manifestfiles.Read(ctx, o.DeleteOptions.FilenameOptions, o.In)
	parse := func() ([]*resource.Info, error) {
		b := f.NewBuilder().Unstructured().Schema(o.Validator).ContinueOnError().NamespaceParam(o.Namespace).DefaultNamespace()
		for _, file := range files {
			file.AddTo(b)
		}
		return b.FilenameParam(o.EnforceNamespace, &rest).LabelSelectorParam(o.Selector).Flatten().Do().Infos()
	}
	objects, parseErr := parse()
	if len(objects) == 0 && parseErr != nil {
		return parseErr
	}
	if o.ApplySet != nil {
		if err := o.ApplySet.AddLabels(objects...); err != nil {
			return err
		}
	}
	// The post-processor prints and prunes, so it must wait until every object has been applied.
	postProcess := o.PostProcessorFn
	o.PostProcessorFn = nil
	o.SetObjects(objects)
	applyErrs := []error{o.Run()}

	canRetry := o.DryRunStrategy == cmdutil.DryRunNone && o.ApplySet == nil // a dry run creates no CRD, and an ApplySet needs a single pass
	if kinds := newKinds(objects); parseErr != nil && canRetry && len(kinds) > 0 {
		waitForKinds(ctx, o.Mapper, kinds)
		var remaining []*resource.Info
		remaining, parseErr = parse()
		remaining = slices.DeleteFunc(remaining, func(info *resource.Info) bool { return hasKind(objects, info.Mapping.GroupVersionKind) })
		if len(remaining) > 0 {
			o.SetObjects(remaining)
			applyErrs = append(applyErrs, o.Run())
			o.SetObjects(append(objects, remaining...))
		}
	}
	if err := utilerrors.NewAggregate(append([]error{parseErr}, applyErrs...)); err != nil {
		return utilerrors.Reduce(utilerrors.Flatten(err)) // kubectl would print a nested list on one line
	}
	return postProcess()
}

func hasKind(objects []*resource.Info, kind schema.GroupVersionKind) bool {
	return slices.ContainsFunc(objects, func(info *resource.Info) bool { return info.Mapping.GroupVersionKind == kind })
}

// newKinds returns the kinds that the applied CRDs define, unless objects of that kind were applied too.
func newKinds(applied []*resource.Info) (kinds []schema.GroupVersionKind) {
	for _, info := range applied {
		u, ok := info.Object.(*unstructured.Unstructured)
		if !ok || info.Mapping.Resource.GroupResource() != crdResource || u.GetUID() == "" { // a CRD without a UID was rejected
			continue
		}
		var kind schema.GroupVersionKind
		kind.Group, _, _ = unstructured.NestedString(u.Object, "spec", "group")
		kind.Kind, _, _ = unstructured.NestedString(u.Object, "spec", "names", "kind")
		versions, _, _ := unstructured.NestedSlice(u.Object, "spec", "versions")
		for _, v := range versions {
			version, _ := v.(map[string]any)
			kind.Version, _ = version["name"].(string)
			if served, _ := version["served"].(bool); served && !hasKind(applied, kind) {
				kinds = append(kinds, kind)
			}
		}
	}
	return kinds
}

var crdResource = schema.GroupResource{Group: "apiextensions.k8s.io", Resource: "customresourcedefinitions"}

// waitForKinds waits until discovery lists all kinds, for at most discoveryTimeout.
func waitForKinds(ctx context.Context, mapper meta.RESTMapper, kinds []schema.GroupVersionKind) {
	allServed := func(context.Context) (bool, error) {
		meta.MaybeResetRESTMapper(mapper)
		for _, kind := range kinds {
			if _, err := mapper.RESTMapping(kind.GroupKind(), kind.Version); meta.IsNoMatchError(err) {
				return false, nil
			} else if err != nil {
				return false, err
			}
		}
		return true, nil
	}
	const immediate = true
	_ = wait.PollUntilContextTimeout(ctx, discoveryInterval, discoveryTimeout, immediate, allServed) // the next pass reports the missing kinds
}
