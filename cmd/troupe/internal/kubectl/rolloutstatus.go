package kubectl

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/cmd/rollout"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/polymorphichelpers"

	"github.com/troupe-sh/troupe/api/rollouts"
)

// NewRollout is kubectl's rollout command, whose status also fails after an automatic rollback.
func NewRollout(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := rollout.NewCmdRollout("troupe", f, streams)
	status, _, err := cmd.Find([]string{"status"})
	cmdutil.CheckErr(err)
	run := status.Run
	status.Run = func(cmd *cobra.Command, args []string) {
		viewerFor := polymorphichelpers.StatusViewerFn
		defer func() { polymorphichelpers.StatusViewerFn = viewerFor }()
		polymorphichelpers.StatusViewerFn = func(mapping *meta.RESTMapping) (polymorphichelpers.StatusViewer, error) {
			viewer, err := viewerFor(mapping)
			return rollbackViewer{viewer, strings.ToLower(mapping.GroupVersionKind.Kind)}, err
		}
		run(cmd, args)
	}
	return cmd
}

// rollbackViewer reports a rollout as failed while the workload's latest generation is a rollback.
type rollbackViewer struct {
	polymorphichelpers.StatusViewer
	kind string
}

// Status implements [polymorphichelpers.StatusViewer].
func (v rollbackViewer) Status(object runtime.Unstructured, revision int64) (string, bool, error) {
	workload, err := v.decode(object)
	if err != nil {
		return "", false, err
	}
	usesRollbacks := rollouts.Enabled(workload, rollouts.RollbackAnnotation) || rollouts.RollbackOf(workload) != nil
	if err := rollouts.Failure(v.kind, workload); err != nil && usesRollbacks {
		return "", false, fmt.Errorf(`%w; "troupe why %s/%s" shows the details`, err, v.kind, workload.GetName())
	}
	return v.StatusViewer.Status(object, revision)
}

// decode returns object in the form that [rollouts.Failure] needs.
func (v rollbackViewer) decode(object runtime.Unstructured) (metav1.Object, error) {
	if v.kind != "deployment" {
		return meta.Accessor(object)
	}
	d := &appsv1.Deployment{}
	return d, runtime.DefaultUnstructuredConverter.FromUnstructured(object.UnstructuredContent(), d)
}
