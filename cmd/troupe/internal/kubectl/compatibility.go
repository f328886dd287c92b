package kubectl

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/cmd/annotate"
	"k8s.io/kubectl/pkg/cmd/exec"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
)

// This file keeps command lines working whose meaning changed in kubectl 1.37.

// NewAnnotate is kubectl's annotate, with --recursive off by default.
func NewAnnotate(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := annotate.NewCmdAnnotate("troupe", f, streams)
	recursive := cmd.Flags().Lookup("recursive")
	recursive.DefValue = "false"
	cmdutil.CheckErr(recursive.Value.Set(recursive.DefValue))
	return cmd
}

// NewExec is kubectl's exec. It ignores arguments between the pod and "--", which kubectl rejects.
func NewExec(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := exec.NewCmdExec(f, streams)
	run := cmd.Run
	cmd.Run = func(cmd *cobra.Command, args []string) {
		if dash := cmd.ArgsLenAtDash(); dash > 1 {
			cmdutil.CheckErr(cmd.Flags().Parse(slices.Concat(args[:1], []string{"--"}, args[dash:]))) // moves ArgsLenAtDash
			args = cmd.Flags().Args()
		}
		run(cmd, args)
	}
	return cmd
}

// ignoreLabelColumns drops the flag --label-columns of get if the output is custom-columns, where kubectl rejects it.
func ignoreLabelColumns(flags *pflag.FlagSet) error {
	if !strings.HasPrefix(flags.Lookup("output").Value.String(), "custom-columns") {
		return nil
	}
	return flags.Lookup("label-columns").Value.(pflag.SliceValue).Replace(nil)
}
