package kubectl

import (
	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/cmd/apply"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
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
